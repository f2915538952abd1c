// Signs the user in, and opens the user's replica.

import { Meshwork, SignIn, userPrefix } from 'meshwork';
import { find } from './elements.js';
import { showProblem } from './indicator.js';

/** The keys of each user, as in the node's grant `write users/{sub}/`. */
const HOME = 'users/{sub}/';
const TRIAL_TOKEN = 'meshwork-dev-token';

/**
 * @typedef {object} Account
 * @property {string} home The prefix of the user's keys.
 * @property {import('meshwork').ReplicaOptions['token']} token
 * @property {() => Promise<void>} signInAgain Keeps the replica and its unsent changes.
 * @property {() => Promise<void>} signOut
 */

/** Resolves once a user is signed in. After the first sign-in, it needs no network. */
export async function openSession() {
  const { VITE_NODE_URL: url, VITE_SIGN_IN: options } = import.meta.env;
  const account = options ? await providerAccount(JSON.parse(options)) : await trialAccount();
  const { home, token } = account;
  const mesh = await Meshwork.open({ url, token, keep: [home] });

  const again = find('#sign-in-again', HTMLElement);
  again.onclick = () => account.signInAgain().catch(showProblem);

  const signOut = async () => {
    const hasChanges = mesh.current.changes.length > 0;
    if (hasChanges && !confirm('Some changes are only on this device. Discard them?')) return;

    await mesh.signOut({ discard: hasChanges });
    await account.signOut();
    location.reload();
  };
  const leave = find('#sign-out', HTMLElement);
  leave.onclick = () => signOut().catch(showProblem);

  mesh.subscribe(({ connection }) => {
    again.hidden = connection !== 'unauthorized';
    leave.hidden = connection === 'closed';
  });

  return { mesh, home };
}

/**
 * @param {import('meshwork').SignInOptions} options
 * @returns {Promise<Account>}
 */
async function providerAccount(options) {
  const signIn = new SignIn(options);
  const goToProvider = async () => location.assign(await signIn.begin());

  // After a cancelled sign-in, the page shows the reason and offers another attempt.
  await signIn.finish().catch(showProblem);
  if (!signIn.user) {
    const form = find('#sign-in', HTMLFormElement);
    find('label', HTMLElement, form).remove();
    form.onsubmit = event => {
      event.preventDefault();
      goToProvider().catch(showProblem);
    };
    form.hidden = false;

    // The provider sends the user back to a new page.
    return new Promise(() => {});
  }

  return {
    home: signIn.prefix(HOME),
    token: signIn.token,
    signInAgain: goToProvider,
    signOut: () => signIn.signOut(),
  };
}

/**
 * Uses a token from `meshwork dev --user`, so that development needs no identity provider.
 * @returns {Promise<Account>}
 */
async function trialAccount() {
  const token = localStorage.getItem(TRIAL_TOKEN) ?? await askForToken();
  localStorage.setItem(TRIAL_TOKEN, token);

  const signOut = async () => localStorage.removeItem(TRIAL_TOKEN);
  const signInAgain = () => signOut().then(() => location.reload());
  return { home: userPrefix(HOME, token), token, signInAgain, signOut };
}

/** @returns {Promise<string>} */
function askForToken() {
  const form = find('#sign-in', HTMLFormElement);
  form.hidden = false;

  return new Promise(resolve => {
    form.onsubmit = event => {
      event.preventDefault();
      // The printed line begins with the name of the user.
      const line = find('[name=token]', HTMLInputElement, form).value.trim();
      const token = line.slice(line.lastIndexOf(' ') + 1);
      try {
        userPrefix(HOME, token);
      } catch (error) {
        return showProblem(error);
      }

      showProblem(undefined);
      form.hidden = true;
      resolve(token);
    };
  });
}

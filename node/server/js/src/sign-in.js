// Sign-in with OpenID Connect.

import { base64, claimsOf, jsonOr, randomId, toJson } from './data.js';
import { hasEnded, noteEnded } from './ended-sign-in.js';
import { MeshworkError } from './errors.js';
import { exemptFromProxies } from './store.js';
import { SILENCE_MS } from './transport.js';

/**
 * @typedef {object} SignInOptions
 * @property {string} issuer The address of the identity provider, as in the claim `iss`.
 * @property {string} clientId The id of a public client.
 * @property {string} [clientSecret] For Google, which requires it of pages too. Every visitor can read it.
 * @property {string} [redirectUri] By default the address of the page, without its query.
 * @property {string} [scope] By default `openid`, and `offline_access` if the provider supports it.
 * @property {Record<string, string>} [parameters] Further parameters for the provider, such as `audience`.
 * @property {'access_token' | 'id_token'} [use] The token for the node. By default the access token if it is a JWT, or else the ID token.
 * @property {Pick<import('./types.js').TextStorage, 'getItem' | 'setItem' | 'removeItem'>} [storage] By default `localStorage`. With `sessionStorage`, the sign-in ends with its tab.
 * @property {typeof fetch} [fetch]
 */

/** A token is renewed this long before it expires, or after half of a shorter lifetime. */
const RENEW_MS = 30_000;
/** The time that other tabs have to offer newer tokens before a renewal. */
const OFFER_MS = 100;
/** The time that a start waits for the renewal of an expired token. */
const START_WAIT_MS = 2_000;
/** The time that a renewal waits for that of another tab, which needs up to two answers. */
const LOCK_WAIT_MS = 3 * SILENCE_MS;
/** The tolerated difference between the clocks of a provider's servers. */
const LEEWAY_MS = 30_000;
/** This provider cannot be made to ask for a password. */
const GOOGLE = 'https://accounts.google.com';
/** The parameters of the provider's answer. */
const ANSWER_PARAMETERS = ['code', 'state', 'iss', 'session_state', 'error', 'error_description'];
/** The refusals of a renewal that only a new sign-in can overcome. */
const SIGNED_OUT = new Set(['invalid_grant', 'unauthorized_client', 'interaction_required', 'login_required', 'consent_required']);

/** @type {WeakMap<object, Map<string, Promise<boolean>>>} The sign-ins that are being completed, for each storage. */
const finishing = new WeakMap();

/** Signs a user in at an OpenID Connect provider: the authorization code flow with PKCE. */
export class SignIn {
  #options;
  #storage;
  /** Holds the tokens for all tabs, unless the application has chosen a storage. */
  #shared;
  /** Remembers a sign-out for all tabs, and beyond a restart of the browser. */
  #lasting = pageStorage('localStorage');
  /** @type {string | undefined} The user for which this object has returned tokens. */
  #subject;
  #name;
  /** @type {Record<string, any> | undefined} */
  #provider;
  /** @type {Promise<void> | undefined} */
  #renewal;
  /** @type {BroadcastChannel | undefined} */
  #tabs;

  /** @param {SignInOptions} options */
  constructor(options) {
    const memory = new Map();
    this.#options = options;
    this.#name = `meshwork-sign-in ${options.issuer} ${options.clientId}`;
    this.#shared = options.storage ? undefined : this.#lasting;
    const given = options.storage ?? pageStorage('sessionStorage');
    this.#storage = given
      ?? { getItem: memory.get.bind(memory), setItem: memory.set.bind(memory), removeItem: memory.delete.bind(memory) };
    if (!given || !globalThis.BroadcastChannel) return;
    // A duplicated tab has a copy of `sessionStorage`. If both tabs used its refresh token, a provider
    // that rotates these tokens would end the sign-in. The channel keeps neither this object nor
    // Node.js alive.
    this.#tabs = SignIn.#listen(new BroadcastChannel(this.#name), new WeakRef(this));
  }

  /**
   * @param {InstanceType<typeof BroadcastChannel> & { unref?: () => void }} channel
   * @param {WeakRef<SignIn>} owner
   * @returns {InstanceType<typeof BroadcastChannel>}
   */
  static #listen(channel, owner) {
    channel.onmessage = ({ data }) => {
      const signIn = owner.deref();
      if (signIn) signIn.#hear(data);
      else channel.close();
    };
    channel.unref?.();
    return channel;
  }

  /**
   * Takes newer tokens of the same sign-in from another tab, and answers older ones. Follows a sign-out.
   * @param {Record<string, any>} offered
   */
  #hear(offered) {
    const held = this.#load('tokens');
    if (held && offered?.signedOut && offered.signedOut === held.user?.sub) return this.#storage.removeItem(`${this.#name} tokens`);
    if (!held || held.user?.nonce !== offered?.user?.nonce) return;
    const lead = (offered.renewals ?? 0) - (held.renewals ?? 0);
    if (lead > 0) this.#save('tokens', offered);
    if (lead < 0) this.#tabs?.postMessage(held);
  }

  /**
   * The claims of the signed-in user, such as `sub`, or `undefined`.
   * @returns {Record<string, any> | undefined}
   */
  get user() {
    return this.#load('tokens')?.user;
  }

  /**
   * Returns the keys that a grant such as `write users/{sub}/` gives the user, also offline. The
   * claims are those of the node's token, which can differ from those in `user`.
   * @param {string} pattern
   * @returns {string}
   */
  prefix(pattern) {
    const held = this.#load('tokens');
    if (!held) throw new MeshworkError('sign_in', 'No user is signed in.');
    return userPrefix(pattern, held.token);
  }

  /**
   * Begins a sign-in, and returns the address of the provider's page for it. After a sign-out, that
   * page asks for the password, even if the provider still has a session.
   * @returns {Promise<string>}
   */
  async begin() {
    const { clientId, parameters } = this.#options;
    if (!crypto.subtle) throw new MeshworkError('sign_in', 'Sign-in needs a page on HTTPS or on localhost.');
    const redirectUri = this.#options.redirectUri ?? location.origin + location.pathname;
    const flow = { state: randomId(), nonce: randomId(), verifier: randomId() + randomId(), redirectUri };
    const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(flow.verifier));
    const { authorization_endpoint: endpoint, scopes_supported: supported } = await this.#discover();
    const { scope = !supported || supported.includes('offline_access') ? 'openid offline_access' : 'openid' } = this.#options;
    const address = new URL(endpoint);
    // A page without `localStorage` cannot know whether a user has signed out.
    const isForced = this.#hasSignedOut || Boolean(globalThis.location && !this.#lasting);
    const query = {
      ...parameters,
      ...isForced && { prompt: this.#forcing(parameters?.prompt) },
      response_type: 'code',
      client_id: clientId,
      redirect_uri: redirectUri,
      scope,
      state: flow.state,
      nonce: flow.nonce,
      code_challenge: base64(new Uint8Array(digest)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', ''),
      code_challenge_method: 'S256',
    };
    for (const [name, value] of Object.entries(query)) address.searchParams.set(name, value);
    this.#save('flow', { ...flow, page: globalThis.location?.href, ...isForced && { forcedAt: Date.now() } });
    return address.href;
  }

  /** Returns the application's `prompt`, with the demand for a new login. */
  #forcing(prompt = '') {
    const others = prompt.split(' ').filter(word => word && word !== 'none');
    return [...new Set([this.#options.issuer === GOOGLE ? 'select_account' : 'login', ...others])].join(' ');
  }

  /**
   * Whether the provider has answered from a session that is older than the last sign-out.
   * @param {{ forcedAt?: number }} flow
   * @param {Record<string, any>} user
   */
  #skipsLogin({ forcedAt }, { iat, auth_time: loginAt }) {
    if (forcedAt === undefined) return this.#hasSignedOut;
    // Both sides are differences, so that a wrong clock of this machine does not matter.
    return this.#options.issuer !== GOOGLE && 1000 * (iat - loginAt) > Math.abs(Date.now() - forcedAt) + LEEWAY_MS;
  }

  get #hasSignedOut() {
    return [this.#lasting, this.#storage].some(storage => storage?.getItem(`${this.#name} signed-out`));
  }

  set #hasSignedOut(isSet) {
    const name = `${this.#name} signed-out`;
    for (const storage of [this.#lasting, this.#storage]) {
      try {
        if (isSet) storage?.setItem(name, '{}');
        else storage?.removeItem(name);
      } catch {
        // This storage is full, so only the other one has the note.
      }
    }
  }

  /**
   * Completes a sign-in if the address has the provider's answer, and gives the page the query and
   * the fragment that it had at `begin`. Returns whether a user is signed in, also offline.
   * @param {string | URL} [address] By default the address of the page.
   * @returns {Promise<boolean>}
   */
  async finish(address = location.href) {
    this.#subject = undefined;
    // React calls effects twice, and the first call removes the answer from the address.
    const all = finishing.get(this.#storage) ?? new Map();
    finishing.set(this.#storage, all);
    const running = all.get(this.#name);
    if (running && !this.#load('flow')) return running.then(() => this.user !== undefined);
    const own = this.#finish(address).finally(() => all.delete(this.#name));
    all.set(this.#name, own);
    return own;
  }

  /** @param {string | URL} address */
  async #finish(address) {
    const url = new URL(address);
    const { code, state, iss, error, error_description: description } = Object.fromEntries(url.searchParams);
    if (!hasAnswer(url)) return this.#resume();
    const flow = this.#load('flow');
    if (url.href === globalThis.location?.href) history.replaceState(history.state, '', restoredAddress(url, state === flow?.state ? flow.page : undefined));
    if (state !== flow?.state || (iss && iss !== this.#options.issuer)) {
      // After the Back button, another person may have logged in at the provider's old page.
      const { email, name, sub } = this.user ?? {};
      const present = sub ? ` ${email ?? name ?? sub} is still signed in: sign out to change the user.` : '';
      throw new MeshworkError('sign_in', `The answer does not belong to the sign-in that this page has begun.${present}`);
    }
    this.#save('flow', undefined);
    if (!code) throw new MeshworkError(error ?? 'sign_in', description ?? `The provider refused the sign-in: ${error}.`);
    const grant = { grant_type: 'authorization_code', code, code_verifier: flow.verifier, redirect_uri: flow.redirectUri };
    const answer = await this.#grant(grant);
    // The provider itself has sent the ID token, so its signature needs no check (OpenID Connect Core 3.1.3.7).
    const user = claimsOf(answer.id_token ?? '');
    // Google may name itself without the scheme.
    const isOfIssuer = [user?.iss, `https://${user?.iss}`].includes(this.#options.issuer);
    if (!user || user.nonce !== flow.nonce || !isOfIssuer || ![user.aud].flat().includes(this.#options.clientId)) {
      throw new MeshworkError('sign_in', 'The ID token is missing, or belongs to another sign-in.');
    }
    if (this.#skipsLogin(flow, user)) {
      throw new MeshworkError('sign_in', 'The identity provider has continued a session from before the sign-out. Sign out there, too, and sign in again.');
    }

    this.#hasSignedOut = false;
    this.#keep(answer, { user });
    this.#subject = undefined;
    return true;
  }

  /** Returns whether an earlier sign-in still holds. Without an answer of the provider, it does. */
  async #resume() {
    const nonce = this.user?.nonce;
    if (nonce && this.#lasting && await hasEnded(this.#name, nonce)) {
      this.#save('tokens', undefined);
      this.#hasSignedOut = true;
    }

    if (Date.now() >= this.#load('tokens')?.expiresAt) await new Promise(resolve => {
      const timer = setTimeout(resolve, START_WAIT_MS);
      this.token().then(resolve, resolve).finally(() => clearTimeout(timer));
    });
    return this.user !== undefined;
  }

  /**
   * The option `token` of a client. It renews a token that expires soon or that the node has refused.
   * @param {{ rejected?: string }} [hint]
   * @returns {Promise<string | undefined>}
   */
  token = async ({ rejected } = {}) => {
    const held = this.#load('tokens');
    if (!held) return undefined;
    this.#subject = held.user?.sub;
    // If the node also refuses the replacement of a refused token, as for a wrong audience, a further
    // renewal would not help.
    const isRefused = held.token === rejected;
    if ((!isRefused || held.replacesRefused) && Date.now() < Math.min(held.renewAt, held.expiresAt)) return held.token;
    try {
      // A provider may accept a refresh token only once, so requests and tabs share one renewal.
      const renew = () => this.#renew({ ...held, replacesRefused: isRefused });
      const locks = this.#tabs && globalThis.navigator?.locks;
      // A frozen tab keeps its lock.
      const signal = AbortSignal.timeout(LOCK_WAIT_MS);
      await (this.#renewal ??= (async () => { await (locks ? locks.request(this.#name, { signal }, renew) : renew()); })()
        .finally(() => { this.#renewal = undefined; }));
    } catch (error) {
      if (isRefused || Date.now() >= held.expiresAt) throw error;
      // The token is still valid, so the provider gets a pause of half its remaining time.
      const present = this.#load('tokens');
      if (present?.token === held.token) this.#save('tokens', { ...present, renewAt: (Date.now() + held.expiresAt) / 2 });
    }
    return this.#load('tokens')?.token;
  };

  /**
   * Forgets the tokens, and asks the provider to revoke the refresh token if it is reachable. The
   * next sign-in needs a new login.
   */
  async signOut() {
    const held = this.#load('tokens');
    if (held) this.#save('tokens', undefined);
    this.#hasSignedOut = true;
    // Other tabs may have tokens in their `sessionStorage`.
    if (held && this.#lasting) this.#tabs?.postMessage({ signedOut: held.user?.sub });

    if (held && this.#lasting) await noteEnded(this.#name, held.user?.nonce);
    await this.#revoke(held?.refreshToken);
  }

  /** @param {string | undefined} token A refresh token. */
  async #revoke(token) {
    if (!token) return;
    try {
      const { revocation_endpoint: address } = await this.#discover();
      if (address) await this.#ask(address, { token, ...this.#client });
    } catch {
      // The token expires at the provider, and this client no longer has it.
    }
  }

  get #client() {
    const { clientId, clientSecret } = this.#options;
    return { client_id: clientId, ...clientSecret && { client_secret: clientSecret } };
  }

  /** @param {Record<string, any>} held */
  async #renew(held) {
    if (this.#tabs && held.refreshToken) {
      this.#tabs.postMessage(held);
      await new Promise(resolve => setTimeout(resolve, OFFER_MS));
    }
    // Another tab may renew the tokens in the meantime, and the user may sign out.
    const isOutdated = () => ['token', 'refreshToken'].some(name => this.#load('tokens')?.[name] !== held[name]);
    if (isOutdated()) return;
    if (!held.refreshToken && Date.now() < held.expiresAt) return;
    // Without a refresh token, the user stays until the provider is reachable for a new sign-in.
    if (!held.refreshToken) await this.#discoverAnew();
    const answer = held.refreshToken && await this.#grant({ grant_type: 'refresh_token', refresh_token: held.refreshToken })
      .catch(error => { if (!SIGNED_OUT.has(error.code)) throw error; });
    // The provider may have issued a new refresh token during a sign-out.
    if (isOutdated()) return this.#hasSignedOut ? this.#revoke(answer?.refresh_token) : undefined;
    if (!answer) return this.#save('tokens', undefined);
    this.#keep(answer, { ...held, renewals: (held.renewals ?? 0) + 1 });
    this.#tabs?.postMessage(this.#load('tokens'));
  }

  /**
   * @param {Record<string, any>} answer
   * @param {Record<string, any>} held
   */
  #keep(answer, held) {
    const { use = answer.id_token && !claimsOf(answer.access_token ?? '')?.iss ? 'id_token' : 'access_token' } = this.#options;
    const token = answer[use];
    if (typeof token !== 'string') throw new MeshworkError('sign_in', `The provider has sent no ${use}.`);
    // The lifetime is a difference, so that a wrong clock of this machine does not matter.
    const { exp, iat } = claimsOf(token) ?? {};
    const lifetime = 1000 * (exp - iat || Number(answer.expires_in) || 300);
    const expiresAt = Date.now() + lifetime;
    const renewAt = expiresAt - Math.min(RENEW_MS, lifetime / 2);
    this.#save('tokens', { ...held, token, refreshToken: answer.refresh_token ?? held.refreshToken, expiresAt, renewAt });
  }

  /** @param {Record<string, string>} grant */
  async #grant(grant) {
    const { parameters: { resource } = {} } = this.#options;
    return this.#ask((await this.#discover()).token_endpoint, { ...grant, ...this.#client, ...resource && { resource } });
  }

  async #discover() {
    return this.#provider ?? this.#discoverAnew();
  }

  async #discoverAnew() {
    const { issuer } = this.#options;
    const provider = await this.#ask(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
    if (provider.issuer !== issuer) throw new MeshworkError('sign_in', `The provider calls itself ${provider.issuer}, not ${issuer}.`);
    return this.#provider = provider;
  }

  /**
   * @param {string} address
   * @param {Record<string, string>} [form]
   * @returns {Promise<Record<string, any>>}
   */
  async #ask(address, form) {
    /** @type {RequestInit} */
    const request = { cache: 'no-store', signal: AbortSignal.timeout(SILENCE_MS), ...form && { method: 'POST', body: new URLSearchParams(form) } };
    const lost = (/** @type {unknown} */ cause) => {
      throw new MeshworkError('unreachable', 'The identity provider did not answer.', { cause });
    };
    const response = await (this.#options.fetch ?? fetch)(address, request).catch(lost);
    const answer = jsonOr(await response.text().catch(lost), undefined) ?? {};
    if (response.ok) return answer;
    const message = answer.error_description ?? `The identity provider answered with status ${response.status}.`;
    throw new MeshworkError(answer.error ?? 'sign_in', message, { status: response.status, answer });
  }

  /** @param {string} part */
  #load(part) {
    const name = `${this.#name} ${part}`;
    const shared = part === 'tokens' ? jsonOr(this.#shared?.getItem(name), undefined) : undefined;
    // The changes of this tab must not travel with the token of a user that has signed in elsewhere.
    return jsonOr(this.#storage.getItem(name), undefined) ?? (!this.#subject || shared?.user?.sub === this.#subject ? shared : undefined);
  }

  /**
   * @param {string} part
   * @param {object | undefined} value
   */
  #save(part, value) {
    // A flow stays in its tab, so that several tabs can begin one.
    const [name, shared] = [`${this.#name} ${part}`, part === 'tokens' ? this.#shared : undefined];
    try {
      if (shared && value) {
        shared.setItem(name, toJson(value));
        return this.#storage.removeItem(name);
      }
    } catch {
      // `localStorage` is full, so only this tab keeps the tokens.
    }
    shared?.removeItem(name);
    if (value) this.#storage.setItem(name, toJson(value));
    else this.#storage.removeItem(name);
  }
}

exemptFromProxies(SignIn);

/**
 * Returns a storage of the page. Node.js has these names, too, but for all users of the process.
 * @param {'localStorage' | 'sessionStorage'} name
 * @returns {Storage | undefined}
 */
function pageStorage(name) {
  try {
    return globalThis.location && globalThis[name];
  } catch {
    // Where a storage is forbidden, even reading its name throws.
    return undefined;
  }
}

/**
 * Fills the claims of a JWT into a pattern, as a node does for its grants. For the subject
 * `auth0|17`, the pattern `users/{sub}/` gives `users/auth0%7C17/`.
 * @param {string} pattern
 * @param {string} token
 * @returns {string}
 */
export function userPrefix(pattern, token) {
  if (typeof pattern !== 'string' || !/\{[^{}]+\}/.test(pattern)) {
    throw new TypeError('A pattern names a claim in braces, such as "users/{sub}/".');
  }
  const claims = typeof token === 'string' ? claimsOf(token) : undefined;
  if (!claims) throw new MeshworkError('sign_in', 'The token is not a JWT, so it names no user.');

  return pattern.replace(/\{([^{}]+)\}/g, (_braces, name) => {
    // A node grants a prefix for each element of a list, so only a single element is unambiguous.
    const values = [claimAt(claims, name)].flat().filter(isClaimForKeys);
    if (values.length === 1) return encodeURIComponent(String(values[0]));

    const found = values.length ? 'several values' : 'no text or number';
    throw new MeshworkError('sign_in', `The token has ${found} in the claim \`${name}\`.`);
  });
}

/** @param {unknown} value */
const isClaimForKeys = value =>
  value !== '' && ['string', 'number', 'bigint'].includes(typeof value);

/**
 * Finds a claim by its name, or by its path, such as `org.id`.
 * @type {(claims: any, name: string) => unknown}
 */
function claimAt(claims, name) {
  if (typeof claims !== 'object' || claims === null || Array.isArray(claims)) return undefined;
  if (Object.hasOwn(claims, name)) return claims[name];

  // The name of a claim can be a URL, which has dots of its own.
  for (const { index } of name.matchAll(/\./g)) {
    const found = claimAt(claims[name.slice(0, index)], name.slice(index + 1));
    if (found !== undefined) return found;
  }
  return undefined;
}

/** @param {URL} url */
const hasAnswer = ({ searchParams: query }) => query.get('state') && (query.get('code') || query.get('error'));

/**
 * Replaces the provider's answer in an address by the query and the fragment of an earlier page.
 * @param {URL} answer
 * @param {string | undefined} page
 */
function restoredAddress(answer, page) {
  const [url, before] = [new URL(answer), new URL(page ?? answer)];
  for (const { searchParams } of [url, before].filter(hasAnswer)) for (const name of ANSWER_PARAMETERS) searchParams.delete(name);
  for (const [name, value] of [...before.searchParams].filter(([name]) => !url.searchParams.has(name))) url.searchParams.append(name, value);
  url.hash = before.hash;
  return url;
}

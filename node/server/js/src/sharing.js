// Projects that users share. This module is loaded on demand, and so imports no other.

/** @import { Engine } from './engine.js' */
/** @import { ListOptions, LiveList } from './live-list.js' */
/** @import { Replica } from './replica.js' */

/** @typedef {'owner' | 'writer' | 'reader'} ProjectRole */

/**
 * @template [T=Record<string, any>]
 * @typedef {object} Project
 * @property {string} prefix The beginning of its keys.
 * @property {string} owner The subject of the owner's token.
 * @property {ProjectRole} role
 * @property {T} record The record `project` below the prefix.
 */

/** @typedef {{ id: string, role: ProjectRole, expiresMs: number }} Invitation */

/**
 * The projects of a user. `current`, `subscribe` and `create` work offline.
 * @template [T=Record<string, any>]
 * @typedef {object} Projects
 * @property {readonly Project<T>[]} current The own and the joined projects that the replica keeps, oldest first.
 * @property {(listener: (projects: readonly Project<T>[]) => void) => () => void} subscribe
 * @property {(record: T) => string} create Creates a project, and returns its prefix.
 * @property {(prefix: string, role: 'writer' | 'reader') => Promise<Invitation & { code: string, warning?: string }>} invite The code admits one user within seven days.
 * @property {(key: string) => Promise<void>} freshStart Removes the deleted passages of a text, or the names of a record's removed fields.
 * @property {(code: string) => Promise<{ prefix: string, role: ProjectRole }>} join Adds the project to `keep`, and waits until the replica has it, or its connection fails.
 * @property {(prefix: string) => Promise<{ owner: string, members: { user: string, name: string, role: ProjectRole }[], invitations: Invitation[] }>} members
 * @property {(prefix: string, user: string, role: ProjectRole) => Promise<{ confirmed: boolean }>} setRole The role `owner` hands the project over.
 * @property {(prefix: string, user: string) => Promise<{ confirmed: boolean }>} remove
 * @property {(prefix: string, id: string) => Promise<{ confirmed: boolean }>} withdraw Withdraws an invitation.
 * @property {(prefix: string) => Promise<{ confirmed: boolean }>} leave
 * @property {(prefix: string) => Promise<{ confirmed: boolean }>} delete Deletes the members, invitations, keys and history.
 */

/** The key of a project's record, after the root. */
const PROJECT_RECORD = /^@[^/]+\/[\w-]{1,64}\/project$/;
const SYNC_WAIT_MS = 10_000;
const OWNERS_RETRY_MS = 5_000;

/** @type {WeakMap<Engine, ProjectOwners>} */
const ownersOfEngines = new WeakMap();

/** @param {any} answer */
const invitationOf = ({ expires_ms, ...fields }) => ({ ...fields, expiresMs: expires_ms });

/**
 * Keeps the owners of handed-over projects in the log of a replica, for the list while it is
 * offline. A node ends the connection after a handover, so each new connection reads them once.
 */
class ProjectOwners {
  /** @type {Set<() => void>} */
  listeners = new Set();
  #mesh;
  #engine;
  /** The numbers of the latest read and stored answer, because answers can overtake each other. */
  #turn = 0;
  #storedTurn = 0;

  /** @param {Replica} mesh @param {Engine} engine */
  constructor(mesh, engine) {
    this.#mesh = mesh;
    this.#engine = engine;

    let wasOnline = false;
    mesh.subscribe(({ connection }) => {
      const isNew = connection === 'online' && !wasOnline;
      wasOnline = connection === 'online';
      if (isNew) this.refresh();
    });
  }

  /** Reads the owners from a node. After a failure, the stored owners stay until a retry. */
  async refresh() {
    const turn = ++this.#turn;
    try {
      const { joined } = await this.#mesh.remote.call('GET', 'projects');
      if (turn < this.#storedTurn) return;
      this.#storedTurn = turn;
      await this.#store(joined);
    } catch (/** @type {any} */ error) {
      // A token without the grant `share` has no projects.
      if (error.status === 403) return;
      AbortSignal.timeout(OWNERS_RETRY_MS).onabort = () => {
        if (turn === this.#turn && this.#mesh.current.connection === 'online') this.refresh();
      };
    }
  }

  /** @param {{ project: string, owner?: string }[]} joined */
  async #store(joined) {
    const engine = this.#engine;
    const handed = joined.flatMap(({ project, owner }) => owner ? [[project, owner]] : []);
    const owners = handed.length ? Object.fromEntries(handed) : undefined;

    await engine.step(() => engine.commit(() => {
      if (JSON.stringify(owners) === JSON.stringify(engine.facts.owners)) return undefined;
      return { records: [], facts: { ...engine.facts, owners } };
    }));
    for (const listener of this.listeners) listener();
  }
}

/**
 * @param {Replica} mesh
 * @param {string} root
 * @param {Engine} engine
 * @param {(options: ListOptions<any>) => LiveList<any>} live Lists the kept records below the root.
 * @returns {Projects<any>}
 */
export function openProjects(mesh, root, engine, live) {
  if (!/^[^@]+\/$/.test(root)) throw new TypeError('Name the prefix of the grant `share`, such as "projects/".');
  const records = live({ where: ({ id }) => PROJECT_RECORD.test(id), orderBy: ({ id }) => id.split('/')[1] });
  const home = () => mesh.current.grants.map(({ prefix }) => String(prefix))
    .find(prefix => prefix.startsWith(root) && /^@[^/]+\/$/.test(prefix.slice(root.length))) ?? `${root}@${encodeURIComponent(engine.facts.subject ?? '')}/`;
  /** @type {(method: string, path: string, body?: object) => Promise<any>} */
  const call = (method, path, body) => mesh.remote.call(method, `projects/${path}`, body);
  /** @type {(method: string, path: string, query: Record<string, string>) => Promise<any>} */
  const ask = (method, path, query) => call(method, `${path}?${new URLSearchParams(query)}`);

  const owners = ownersOfEngines.get(engine) ?? new ProjectOwners(mesh, engine);
  ownersOfEngines.set(engine, owners);

  let shown = { items: /** @type {readonly object[]} */ ([]), rights: '', projects: /** @type {Project[]} */ ([]) };
  const current = () => {
    const [items, { grants }] = [records.current, mesh.current];
    const rights = JSON.stringify([grants, engine.facts.owners]);
    if (rights === shown.rights && items.length === shown.items.length && items.every((item, at) => item === shown.items[at])) return shown.projects;
    const own = home();
    const projects = items.map(({ id, ...record }) => {
      const prefix = root + id.slice(0, -'project'.length);
      const writes = grants.some(grant => grant.write && prefix.startsWith(String(grant.prefix)));
      const receiver = engine.facts.owners?.[prefix];
      const isOwn = (receiver ? `${root}@${encodeURIComponent(receiver)}/` : prefix).startsWith(own);
      const role = /** @type {ProjectRole} */ (isOwn ? 'owner' : writes ? 'writer' : 'reader');
      const owner = receiver ?? decodeURIComponent(id.slice(1, id.indexOf('/')));
      return { prefix, owner, role, record };
    });
    return (shown = { items, rights, projects }).projects;
  };

  let latestMs = 0;
  return {
    get current() { return current(); },
    subscribe(listener) {
      /** @type {Project[] | undefined} */
      let last;
      const show = () => { if (last !== current()) listener(last = current()); };
      owners.listeners.add(show);
      const ends = [records.subscribe(show), mesh.subscribe(show)];
      ends.push(() => owners.listeners.delete(show));
      return () => ends.forEach(end => end());
    },
    create(record) {
      if (home() === `${root}@/`) throw new TypeError('The prefix of a project names its owner: create it after the first sign-in.');
      // If the replica keeps only single projects, this error names the prefix that `keep` lacks.
      mesh.collection(home());
      latestMs = Math.max(latestMs + 1, Date.now());
      const prefix = `${home()}${latestMs.toString(36).padStart(9, '0')}${crypto.getRandomValues(new Uint32Array(1))[0]?.toString(36)}/`;
      mesh.collection(prefix).set('project', record);
      return prefix;
    },
    async invite(project, role) {
      const invitation = invitationOf(await call('POST', 'invitations', { project, role }));
      if (invitation.warning) console.warn(`Meshwork: ${invitation.warning}`);
      return invitation;
    },
    async freshStart(key) {
      // An unsent edit would write the history again.
      await mesh.synced({ signal: AbortSignal.timeout(SYNC_WAIT_MS) });
      await mesh.remote.call('POST', `docs/${encodeURIComponent(key).replace('%2F', '/')}`, { fresh_start: true });
      // The next edit has to build on the new text.
      mesh.reconnect();
      await mesh.synced({ signal: AbortSignal.timeout(SYNC_WAIT_MS) });
    },
    async join(code) {
      const { project, role } = await call('POST', 'members', { code });
      await owners.refresh();
      await engine.step(() => engine.keep(before => [...before, project]));
      // Without the new grant, the replica would refuse writes.
      mesh.reconnect();
      const earlier = mesh.current.error;
      let unsubscribe = () => {};
      await new Promise(resolve => {
        unsubscribe = mesh.subscribe(({ caughtUp, connection, error }) =>
          (caughtUp || connection === 'closed' || (error && error !== earlier && error.code !== 'rights_changed')) && resolve(undefined));
      });
      unsubscribe();
      return { prefix: project, role };
    },
    members: project => ask('GET', 'members', { project })
      .then(found => ({ ...found, invitations: found.invitations.map(invitationOf) })),
    async setRole(project, user, role) {
      // A project or a change that is still unsent may need the powers of the owner.
      if (role === 'owner') {
        await mesh.synced({ signal: AbortSignal.timeout(SYNC_WAIT_MS) }).catch(() => {});
      }

      const answer = await call('PUT', 'members', { project, user, role });
      if (role === 'owner') await owners.refresh();
      return answer;
    },
    remove: (project, user) => ask('DELETE', 'members', { project, user }),
    withdraw: (project, invitation) => ask('DELETE', 'invitations', { project, invitation }),
    leave: project => ask('DELETE', 'members', { project }),
    async delete(project) {
      // Unsent changes would create the project again. Those above a quota must not block the deletion.
      await mesh.synced({ signal: AbortSignal.timeout(SYNC_WAIT_MS) }).catch(() => {});
      return mesh.remote.call('DELETE', `projects?${new URLSearchParams({ project })}`);
    },
  };
}

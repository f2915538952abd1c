// Answers of a simulated node in a mesh of any size, for tests of states that a real mesh reaches
// slowly or never. Names and texts contain markup, which the page must show as text.

const NAMES = ['laptop', 'tower', 'phone', 'cloud', 'cellar', 'nas', 'kitchen', 'studio', 'office-mini', 'greenhouse', 'workshop', 'attic', 'van', 'boat', 'backup-hetzner',
  'edge-fra', 'edge-ams', 'edge-lon', 'edge-waw', 'edge-mad', 'pi-garden', 'pi-garage', 'pi-roof', 'tablet', 'camera-gate', 'printer', 'media', 'lab-1', 'lab-2', 'a-machine-with-a-very-long-name-for-a-map'];
export const MARKUP = '<img src=x onerror="window.hacked=1">';
export const PIXEL = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==';

const id = at => String(at).padStart(2, '0').repeat(32);
const register = (...siblings) => [{ kind: 'register', value: siblings[0], siblings, ...siblings.length > 1 && { written: siblings.map((_, at) => ({ replica: id(at).slice(0, 16), at_ms: Date.UTC(2026, 11, 22, 9 + at) })) } }];
export const VALUES = {
  'notes/photo': register({ base64: PIXEL }),
  'notes/plan': register('Ship on Friday', 'Ship on Monday, after the review', `{"ship":"${MARKUP.replaceAll('"', '\\"')}"}`),
  'notes/profile': [{ kind: 'map', value: { name: { kind: 'register', value: MARKUP, siblings: [MARKUP] }, points: { kind: 'counter', value: 7 } } }],
  'notes/recipe': [{ kind: 'document', value: { title: 'Green tea', stars: 5, done: false, steps: ['Heat the water', MARKUP], by: { name: 'Ann', city: 'Oslo' } } }],
  'notes/settings': register('{"theme":"dark","font":{"family":"Inter","size":14},"plugins":["spell"],"beta":false}'),
  'notes/tags': [{ kind: 'set', value: ['garden', 'home', MARKUP] }],
  'notes/today': register('Buy tea, call Ann.'),
  'notes/todo': [{ kind: 'sequence', value: [{ element: 'a:1', value: 'Water the plants' }, { element: 'a:2', value: MARKUP }] }],
  'notes/visits': [{ kind: 'counter', value: 1284 }],
  [`notes/${MARKUP}`]: register(MARKUP),
};

/** Members with links of all sorts. In a mesh of three, the third is reached through the second. */
function members(size) {
  return NAMES.slice(0, size).map((name, at) => {
    const relayed = size === 3 ? at === 2 : at % 6 === 5;
    const state = at === 0 || size <= 3 ? 'alive' : at % 13 === 2 ? 'down' : at === 7 ? 'suspect' : 'alive';
    const storage = at % 11 !== 9;
    const sends = size > 1 && at === (size === 3 ? 1 : 4);
    return {
      id: id(at), replica: id(at).slice(0, 16), name, state, me: at === 0, zone: at % 3 ? '' : 'home', weight: 1, storage,
      partitions: size <= 3 ? 4096 : storage ? Math.round(4096 * 3 / size * (.8 + at * 7 % 5 / 10)) : 0,
      connected: state !== 'down', addresses: [`192.0.2.${at}:7117`], release: '0.3.0', for_seconds: 4000 + at * 977,
      lag_deltas: sends ? 12 : 0, lag_bytes: sends ? 48000 : 0, lag_partitions: 0,
      ...size > 12 && at % 5 === 3 && !relayed && { rests: true }, ...at === 2 && { battery: true },
      ...at && state !== 'down' && { round_trip_ms: .4 + at * at * .9, link: { transport: at % 4 === 1 ? 'quic' : 'tcp', address: `192.0.2.${at}:7117`, ...relayed && { through: NAMES[size === 3 ? 1 : 3] } } },
    };
  });
}

/** An hour in which the node was stopped for two minutes. */
function samples(now) {
  const all = Array.from({ length: 110 }, (_, at) => ({ at_ms: now - (110 - at) * 30000, memory_bytes: at < 60 ? 80e6 + at * 4e5 : 42e6 + (at - 64) * 8e5, disk_bytes: 210e6 + at * 1e5, keys: 1293, ...at === 64 && { started: true } }));
  return all.filter((_, at) => at < 60 || at >= 64);
}

/** The answers of the first member to `GET` requests, and to `POST /v1/keys`; `changes` replaces some of them. */
export function meshOf(size, changes = {}) {
  const all = members(size);
  const holders = all.filter(({ partitions }) => partitions);
  const now = Date.now();
  const many = size > 1;
  const strong = many ? { group: 'ab', role: 'voter', leader: id(0), term: 3, revision: 1520, namespaces: ['bank'], members: all.slice(0, 3).map(({ id }) => ({ node: id, role: 'voter', lag: 0, heard: true, answers: true })) }
    : { group: null, role: 'none', leader: null, term: 0, revision: 0, namespaces: [], members: [] };
  const status = { members: all, partitions_filling: 0, partitions_leaving: 0, objects: size * 431, outbox_deltas: 0, strong, store_failure: null, store: {}, ...changes.inStatus };
  const fixed = {
    'token': { may: ['do everything'], expires_ms: null },
    'status': { id: id(0), name: 'laptop', mesh: 'home', version: '0.3.0', pid: 1, listen: [], http: '', status, net: { bytes_in: 0, bytes_out: 0 } },
    'placement': { members: holders.map(({ id, name }) => ({ id, name })), replicas: Array.from({ length: 4096 }, (_, at) => [...new Set([at, at * 7 + 1, at * 13 + 2].map(place => place % holders.length))]), filling: [], leaving: [] },
    'strong/status': strong,
    'strong/locks/jobs/backup': { holders: [{ mode: 'exclusive', token: 9, note: MARKUP }], waiters: 2 },
    'history': { every_ms: 30000, samples: samples(now) },
    'queues': { queues: many ? ['mail', 'thumbnails'] : [] },
    'queues/mail': { waiting: 12, later: 3, running: [{ job: 40, by: 'tower', since_ms: now - 9000 }], failed: [{ job: 31, attempts: 5, problem: MARKUP, payload: '{"to":"ann"}' }], max: 10000 },
    'queues/thumbnails': { waiting: 0, later: 0, running: [], failed: [], max: 10000 },
    'sagas': many ? { open: [{ saga: 'order/1007', state: 'running', begun_ms: now - 60000 }, { saga: 'order/1006', state: 'waiting', waits_for: 'the service stripe', begun_ms: now - 600000 }], ended: [{ saga: 'order/1005', state: 'done', begun_ms: now - 6e6, ended_ms: now - 5e6 }] } : { open: [], ended: [] },
    'sagas/order/runs/1007': { state: 'running', steps: [{ step: 'reserve', state: 'done', attempts: 1 }, { step: 'pay', state: 'stuck', attempts: 3, problem: MARKUP }, { step: 'ship', state: 'ahead', attempts: 0 }] },
    'tokens': { tokens: many ? [{ id: 'a', name: 'todo-app', may: ['write notes/'], created_ms: 0, expires_ms: now + 8e9, used_ms: now - 4000, open: 3 }, { id: 'b', name: MARKUP, may: ['read everything'], created_ms: 0, expires_ms: null }] : [] },
    'users': { total: 40, users: [{ user: id(7), name: MARKUP, seen_ms: now, replicas: [{ id: id(1), open: 1, since_ms: now }], refused: 3, refusals: [{ key: `notes/${MARKUP}`, reason: MARKUP, via: 'HTTP', at_ms: now }] }] },
    'usage': { usage: [{ prefix: `users/${id(7)}${MARKUP}/`, bytes: 4e6, bytes_max: 1e9, history_bytes: 0, keys: 12, keys_max: null, projects: null }] },
    'deleted': { deleted: [{ key: 'notes/old', at_ms: now - 1e6 }], silent: [] },
    'doctor': { advice: [`UDP does not get through. ${MARKUP}`] },
    ...changes.answers,
  };
  return (path, query, body) => {
    const [, part, rest] = decodeURIComponent(path).match(/^(\w+)\/(.*)$/s) ?? [];
    if (path in fixed) return fixed[path];
    if (path === 'names') return { names: (query.get('prefix') ? Object.keys(VALUES).filter(key => key.startsWith(query.get('prefix'))) : many ? ['bank', 'notes', 'photos', 'stats'] : []).sort() };
    if (path === 'keys') return { found: body.keys.map(key => ({ key, values: VALUES[key] })) };
    if (part === 'keys' && VALUES[rest]) return { key: rest, values: VALUES[rest], answered: 1 };
    if (part === 'versions') return { versions: [{ version: '1', until_ms: now - 9e5, deleted: false, bytes: 9, values: register(MARKUP) }], silent: [{ id: id(2), name: 'phone' }] };
    if (part === 'where') return { replicas: all.slice(0, 3).map(({ name }) => ({ name, copy: 'whole' })) };
    return null;
  };
}

// ---- Memory, disk and keys over the last hour ----
const AXIS_MIN_MS = 600000;

const recorded = { history: null, keys: null };

/** The chart of the keys ends with their number in the status, which is newer than the last sample. */
function showKeyCount(keys) {
  if (keys === recorded.keys) return;
  recorded.keys = keys;
  if (recorded.history) showHistory(recorded.history);
}

function showHistory(answer) {
  recorded.history = answer;
  const { every_ms: every, samples } = answer;
  if (samples.length && recorded.keys !== null) samples.at(-1).keys = recorded.keys;
  parts.history.every = samples.length ? every : 2000;
  const charts = [['Memory', 'memory_bytes', size], ['Disk', 'disk_bytes', size], ['Keys', 'keys', count]];
  $('usage').querySelector('.body').replaceChildren(...samples.length
    ? charts.map(([title, field, show]) => chart(title, samples.map(sample => ({ ...sample, value: sample[field] })), every, show))
    : [el('p', { className: 'muted' }, 'The first figures come within a minute.')]);
}

/** Splits the points into runs without a gap, because the chart has no line for the time in which the node was stopped. */
function runsOf(points, every) {
  const runs = [];
  for (const point of points) {
    const last = runs.at(-1)?.at(-1);
    if (!last || point.started || point.at_ms - last.at_ms > 3 * every) runs.push([]);
    runs.at(-1).push(point);
  }
  return runs;
}

function chart(title, points, every, show) {
  const latest = points.at(-1);
  const values = points.map(({ value }) => value);
  const [least, most] = [Math.min(...values), Math.max(...values)];
  const reach = Math.max(AXIS_MIN_MS, latest.at_ms - points[0].at_ms);
  const place = ({ at_ms: at, value }) => [Math.max(0, 300 * (1 - (latest.at_ms - at) / reach)).toFixed(1), (50 - 44 * value / (most || 1)).toFixed(1)];
  const runs = runsOf(points, every);
  const lines = runs.flatMap((run, at) => {
    const line = run.map(place);
    const [begin, end] = [line[0][0], line.at(-1)[0]];
    return [el('path', { class: 'area', d: `M${begin} 52L${line.join('L')}L${end} 52Z` }), el('path', { d: `M${line.join('L')}h.01` }), at && el('path', { class: 'start', d: `M${begin} 0V52` })].filter(Boolean);
  });
  const range = least === most ? 'steady' : `${show(least)} to ${show(most)}`;
  const restarts = runs.length > 1 ? `, ${many(runs.length - 1, 'restart')}` : '';
  return el('figure', {}, el('figcaption', {}, el('span', {}, title), el('b', {}, show(latest.value)), el('small', {}, `${range}${restarts}`)),
    el('svg', { class: 'chart', viewBox: '0 0 300 52', preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title} over the last ${span(reach / 1000)}: ${range}, ${show(latest.value)} now${restarts}` }, lines));
}

// ---- The prefixes with a quota that are full, or hold the most data ----
/** The most that a node lists. A small account may be over a small quota, so the page reads all. */
const ACCOUNTS_READ_MAX = 1000;
const LARGEST_SHOWN = 8;
const MARKED_SHOWN_MAX = 50;
/** A node refuses the write that would pass a limit, so a full account stays just below it. */
const NEARLY_FULL = 0.9;

function readAccounts() {
  return call('GET', `usage?limit=${ACCOUNTS_READ_MAX}`);
}

/**
 * Returns an account with the used part of its tightest limit, and with its mark if it needs one.
 * @param {Record<string, any>} account an element of `GET /v1/usage`
 */
function withFill(account) {
  const limits = [
    ['bytes', account.bytes, account.bytes_max],
    ['keys', account.keys, account.keys_max],
    ['projects', account.projects, account.projects_max],
  ];
  const fills = limits.filter(([, , max]) => max !== null).map(([unit, used, max]) =>
    ({ unit, fill: used === max ? 1 : Number(used) / Number(max) }));
  const { unit, fill } = fills.toSorted((a, b) => b.fill - a.fill)[0] ?? { fill: 0 };

  const state = fill > 1 ? 'over quota' : fill === 1 ? 'full' : 'nearly full';
  return { ...account, fill, mark: fill < NEARLY_FULL ? '' : `${state}: ${unit}` };
}

/** @param {{ usage: object[], counting: boolean }} answer */
function showLargest({ usage, counting }) {
  const accounts = usage.map(withFill);
  const marked = accounts.filter(({ mark }) => mark).toSorted((a, b) => b.fill - a.fill);
  const largest = accounts.slice(0, LARGEST_SHOWN).filter(({ mark }) => !mark);
  $('users').hidden = !accounts.length;
  const shown = [...marked.slice(0, MARKED_SHOWN_MAX), ...largest];
  $('largest').replaceChildren(...shown.map(accountItem));

  const over = marked.filter(({ fill }) => fill > 1).length;
  const overText = over ? `${count(over)} over quota` : '';
  $('to-quotas').hidden = !over;
  setText($('to-quotas'), overText);
  setText($('quotas-said'), [
    overText,
    marked.length > over && `${count(marked.length - over)} full or nearly full`,
    marked.length > MARKED_SHOWN_MAX && `the ${MARKED_SHOWN_MAX} fullest are shown`,
    usage.length === ACCOUNTS_READ_MAX && `the ${count(usage.length)} largest were checked`,
    counting && 'nodes are still counting',
  ].filter(Boolean).join(' · '));
}

/** @param {ReturnType<typeof withFill>} account */
function accountItem(account) {
  const { prefix, fill, mark } = account;
  const counted = (used, max, noun) =>
    max === null ? many(used, noun) : `${count(used)} of ${many(max, noun)}`;
  const facts = [
    account.bytes_max === null
      ? size(account.bytes)
      : `${size(account.bytes)} of ${size(account.bytes_max)}`,
    counted(account.keys, account.keys_max, 'key'),
    account.projects !== null && counted(account.projects, account.projects_max, 'project'),
    `${size(account.history_bytes)} of history`,
  ];

  const bar = el('i');
  bar.style.width = `${100 * Math.min(1, fill)}%`;
  return el('li', { className: fill > 1 ? 'over' : mark && 'nearly' },
    el('span', {},
      el('b', {}, breakable(oneLine(prefix))),
      el('small', {}, facts.filter(Boolean).join(' · ')),
      el('span', { className: 'share', 'aria-hidden': 'true' }, bar)),
    mark ? el('span', { className: 'chip' }, mark) : null);
}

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

// ---- The prefixes with a quota that hold the most data ----
function showLargest({ usage }) {
  $('users').hidden = !usage.length;
  const share = (used, max, show) => max === null ? show(used) : `${show(used)} of ${show(max)}`;
  $('largest').replaceChildren(...usage.map(user => el('li', {}, el('span', {}, el('b', {}, breakable(user.prefix)), el('small', {}, [
    share(user.bytes, user.bytes_max, size),
    `${share(user.keys, user.keys_max, count)} keys`,
    user.projects !== null && `${share(user.projects, user.projects_max, count)} projects`,
    `${size(user.history_bytes)} of history`,
  ].filter(Boolean).join(' · '))))));
}

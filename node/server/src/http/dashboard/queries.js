// ---- Queries in SQL ----
const SHOWN_ROWS_MAX = 1000;
const query = { control: null };

/** Proposes a query for the namespace that is open. */
function proposeQuery() {
  if (!$('queries').open || $('query-text').value) return;
  const space = stream.space ?? 'notes';
  const table = /^(?!\d)\w+$/.test(space) ? space : `"${space}"`;
  $('query-space').value = space;
  $('query-text').value = `SELECT name, value FROM ${table} LIMIT 20`;
}

/** Runs the query, and again after each change if the user has chosen this. */
async function runQuery(event) {
  event?.preventDefault();
  query.control?.abort();
  const control = query.control = new AbortController();
  const [space, sql] = [$('query-space').value.replace(/\/$/, ''), $('query-text').value];
  const tell = (text, ...more) => control.signal.aborted || $('query-said').replaceChildren(text, ...more);
  const fail = error => {
    if (error.code !== 'no_view' || !may('admin')) return tell(error.message);
    const create = () => call('PUT', `views/${space}`, {}).then(() => runQuery(), refused => tell(refused.message));
    tell(`No node keeps ${space}/ as a table yet. `, button('Keep it on this node', create));
  };
  tell('The query runs…');
  const { signal } = control;
  if (!$('query-live').checked) return client.query(space, sql, [], { signal }).then(answer => tell(showRows(answer)), fail);
  client.liveQuery(space, sql, [], { signal }).subscribe(live => {
    if (live.error) fail(live.error);
    else if (live.state === 'closed') tell('The query has ended.');
    else if (live.ready) tell(live.state === 'open' ? showRows(live) : 'Interrupted; the query runs again when the node answers.');
  });
}

/** Shows an answer, and returns a text about it. */
function showRows({ columns, rows, more, missing, stale }) {
  const cell = value => {
    const text = value === null ? '' : typeof value === 'string' ? oneLine(value) : toJson(value);
    return el('td', typeof value === 'number' || typeof value === 'bigint' ? { className: 'number' } : {}, shorten(text, 300));
  };
  const shown = rows.slice(0, SHOWN_ROWS_MAX);
  $('rows').replaceChildren(
    el('thead', {}, el('tr', {}, columns.map(name => el('th', { scope: 'col' }, oneLine(name))))),
    el('tbody', {}, shown.map(row => el('tr', {}, columns.map(name => cell(row[name]))))),
  );
  $('rows').hidden = false;
  const doubts = [
    rows.length > shown.length && `the first ${count(shown.length)} are shown`,
    more && 'there are more',
    missing && 'some keys may be missing',
    stale && 'they may be outdated, because too few replicas can be reached',
  ];
  return [many(rows.length, 'row'), ...doubts.filter(Boolean)].join('; ');
}

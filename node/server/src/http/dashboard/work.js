// ---- Queues of jobs, and sagas ----
const QUEUES_MAX = 30;

async function readWork() {
  // The strong group stores jobs and sagas, so a mesh without a group has none.
  const { group } = await call('GET', 'strong/status');
  if (!group) return { queues: [], open: [], ended: [], more: 0 };
  const [{ queues: names }, { open, ended }] = await Promise.all([call('GET', 'queues'), call('GET', 'sagas')]);
  const queues = await Promise.all(names.slice(0, QUEUES_MAX).map(name => call('GET', `queues/${encodeURIComponent(name)}`).then(found => ({ name, ...found }))));
  return { queues, open, ended, more: Math.max(0, names.length - QUEUES_MAX) };
}

function showWork({ queues, open, ended, more }) {
  const shown = queues.length || open.length || ended.length;
  const hint = shown ? more ? `${many(more, 'more queue')} are not shown.` : '' : 'No jobs are under way. “meshwork queue push mail hello” adds the first one.';
  if (!$('work-said').dataset.failed) setText($('work-said'), hint);
  keep($('queues'), queues, ({ name }) => name, queueItem, fillQueue);
  const runs = [...open, ...ended.toSorted((a, b) => b.ended_ms - a.ended_ms).slice(0, 10)];
  keep($('sagas'), runs, ({ saga }) => saga, sagaItem, fillSaga);
}

const foldable = () => el('li', {}, el('details', {}, el('summary', {}, el('span', {}, el('b', { className: 'name' }), el('small')), el('span', { className: 'chip' })), el('ul')));
const queueItem = foldable;

function fillQueue(item, { name, waiting, later, running, failed }) {
  const [more, title, state] = [item.firstChild, ...item.firstChild.firstChild.children];
  setText(title.firstChild, name);
  setText(title.lastChild, [waiting && `${count(waiting)} waiting`, later && `${count(later)} scheduled`, failed.length && `${count(failed.length)} failed`].filter(Boolean).join(', ') || 'no jobs waiting');
  title.lastChild.className = failed.length ? 'why' : '';
  setText(state, running.length ? `${count(running.length)} running` : 'idle');
  const jobs = [...running.map(job => ({ ...job, at: `run${job.job}` })), ...failed.slice(0, 50).map(job => ({ ...job, at: `fail${job.job}` }))];
  more.className = jobs.length ? '' : 'empty';
  const act = (method, job, word) => working(method, `queues/${encodeURIComponent(name)}/jobs/${job}${word}`);
  keep(more.lastChild, jobs, ({ at }) => at, ({ job, problem }) => el('li', {}, el('span'), ...problem === undefined ? [] : [button('Retry', () => act('POST', job, '/retry')), sureButton('Drop', 'Drop this job?', () => act('DELETE', job, ''))]),
    (line, { job, by, since_ms: since, problem, attempts, payload }) => setText(line.firstChild, problem === undefined
      ? `Job ${job}, on ${by} for ${span((Date.now() - since) / 1000)}`
      : `Job ${job} failed after ${many(attempts, 'attempt')}: ${problem || 'no reason given'} (${shorten(oneLine(payload), 80)})`));
}

function sagaItem({ saga }) {
  const item = foldable();
  item.firstChild.addEventListener('toggle', () => showSteps(saga, item));
  return item;
}

function fillSaga(item, { saga, state, waits_for: wait, undone_because: why, begun_ms: begun, ended_ms: ended }) {
  const [more, title, chip] = [item.firstChild, ...item.firstChild.firstChild.children];
  setText(title.firstChild, saga);
  setText(title.lastChild, why ? `undone: ${why}` : wait ? `waits for ${wait}` : ended ? `ended ${ago(ended)}` : `started ${ago(begun)}`);
  title.lastChild.className = why ? 'why' : '';
  setText(chip, state);
  if (more.open) showSteps(saga, item);
}

async function showSteps(saga, item) {
  const more = item.firstChild;
  if (!more.open) return;
  const [name, run] = saga.split('/').map(encodeURIComponent);
  const path = `sagas/${name}/runs/${run}`;
  const { state, steps } = await call('GET', path).catch(error => ({ steps: [{ step: error.message, state: '', attempts: 0 }] }));
  const isOpen = state === 'running' || state === 'waiting';
  const lines = steps.map(one => ({ ...one, key: `${one.step} ${one.state} ${isOpen}` }));
  keep(more.lastChild, isOpen ? [...lines, { key: 'acts' }] : lines, ({ key }) => key, ({ key, state: at, step }) => key === 'acts'
    ? el('li', {}, button('Resume', () => working('POST', `${path}/resume`, {})), sureButton('Undo', 'Undo all its steps?', () => working('POST', `${path}/undo`, {})))
    : el('li', {}, el('span', {}), at === 'stuck' ? button('Mark as settled', () => working('POST', `${path}/resume`, { step })) : null),
  (line, { key, step, state: at, attempts, problem }) => {
    if (key !== 'acts') setText(line.firstChild, `${{ done: '✓', failed: '✗', stuck: '✗', undone: '↩' }[at] ?? '·'} ${step}: ${at}${attempts > 1 ? `, ${many(attempts, 'attempt')}` : ''}${problem ? `, ${problem}` : ''}`);
  });
}

async function working(method, path, body) {
  const error = await call(method, path, body).then(() => null, error => error);
  setText($('work-said'), error?.message ?? '');
  $('work-said').dataset.failed = error ? 'yes' : '';
  await poll('work');
}

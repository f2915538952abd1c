// ---- Health: the worst problem with its cure, then the others ----
let members = new Map();
let shares = {};
let spaces = new Map();
let strongSpaces = new Set();
const isGone = member => member.state === 'left' || member.state === 'removed';
const memberName = id => members.get(id)?.name ?? id.slice(0, 12);
const WEIGHT = ['bad', 'warn', 'busy', 'note'];

function showStatus({ mesh, name, version, pid, net, status, availability, failing_services: failing = [], archives = [], hanging = [], neighbours = {}, unreplicated = 0, undelivered_bytes: undelivered = 0, losses = [], room }) {
  const there = status.members.filter(member => !isGone(member));
  const online = there.filter(member => member.state === 'alive').length;
  document.title = `${mesh} on ${name} · Meshwork`;
  setText($('mesh'), mesh);
  setText($('seen'), `on ${name}`);
  strongSpaces = new Set(status.strong.namespaces);
  shares = availability?.members ?? {};
  spaces = new Map(room?.members.map(space => [space.id, space]));
  const problems = [...findProblems(status, there, failing, availability, archives), ...hanging.map(({ text }) => ({ level: 'warn', text: `Hanging: ${text}.` })), ...neighbourNotes(there, neighbours, unreplicated), ...contentNotes(there, undelivered), ...lossProblems(losses), ...(room?.problems ?? []).map(text => ({ level: 'warn', text: asSentence(text) }))].sort((a, b) => WEIGHT.indexOf(a.level) - WEIGHT.indexOf(b.level));
  const [worst] = problems;
  const isCalm = !worst || worst.level === 'note';
  $('light').className = isCalm ? 'good' : worst.level;
  setText($('headline'), isCalm ? calmHeadline(problems, there) : worst.text);
  const others = isCalm ? problems : problems.slice(1);
  showCure($('cure'), !isCalm ? worst : there.length < 2 ? { cure: { label: 'Invite a member', act: invite } } : {});
  showKeyCount(status.counting ? null : status.objects);
  const backup = archives.map(({ lag_ms: ms }) => ` · archive ${span(Math.floor(ms / 1000))} behind`).join('');
  setText($('totals'), `${online} of ${many(there.length, 'member')} online · ${status.counting ? 'more than ' : ''}${many(status.objects, 'key')} on this node${backup} · release ${version}`);
  $('losses').hidden = !losses.length;
  keep($('losses').lastChild, losses, ({ part }) => part, () => el('li'), (item, { text }) => setText(item, asSentence(text)));
  $('more').hidden = !others.length;
  setText($('more').firstChild, isCalm ? many(others.length, 'note') : `${count(others.length)} more`);
  keep($('notes'), others, ({ text }, at) => `${at} ${text.replace(/\d+/g, '')}`, () => el('li', {}, el('span'), el('span')), (item, note) => {
    setText(item.firstChild, note.text);
    showCure(item.lastChild, note);
  });
  showMembers(status.members);
  showTraffic(pid, net);
}

function calmHeadline(notes, there) {
  if (there.length < 2) return 'This node works, and is alone in its mesh.';
  const away = notes.flatMap(({ away }) => away ?? []);
  return away.length ? `In sync, except ${listed(away.length > 3 ? [...away.slice(0, 2), `${away.length - 2} others`] : away)}.` : 'Everything is in sync.';
}

function showCure(place, { command, cure }) {
  const wanted = command ?? (cure ? `${cure.label} ${cure.of ?? ''}` : '');
  if (place.dataset.cure === wanted) return;
  place.dataset.cure = wanted;
  place.replaceChildren(...command ? [copyable(command)] : cure ? [cure.question ? sureButton(cure.label, cure.question, cure.act) : button(cure.label, cure.act)] : []);
}

const asSentence = text => `${text[0].toUpperCase()}${text.slice(1)}.`;
const lossProblems = losses => losses.filter(it => it.advice).map(it => ({ level: 'warn', text: asSentence(`${it.text}: ${it.advice}`) }));

/** All that `meshwork status` warns of, and members that do not answer, each with its cure if there is one. */
function findProblems(status, there, failing, availability, archives) {
  const { strong, store, partitions_filling: filling, partitions_leaving: leaving } = status;
  const found = [];
  const add = (holds, level, text, cure = {}) => { if (holds) found.push({ level, text, ...cure }); };
  const needed = store?.bytes_needed;
  add(status.store_failure, 'bad', `This node refuses writes: ${status.store_failure}.${needed ? ` Free ${size(needed)} on its disk, and it accepts them again.` : ''}`.replace('..', '.'), needed ? {} : { command: 'meshwork doctor' });
  add(status.clock_is_ahead, 'bad', 'The clock of this node is ahead of the others. Set it: until then, older values of this node are shown before newer ones of other members.', { command: 'timedatectl set-ntp true' });
  add(strong.out, 'bad', `This node takes no part in the strong group: ${strong.out}`);
  add(strong.aside, 'bad', `The strong keys on this node are set aside: ${strong.aside}`);
  there.filter(member => member.says_removed).slice(0, 1).forEach(({ name }) =>
    add(true, 'bad', `${name} reports that this machine was removed from the mesh. If that is right, leave the mesh and join it again with a new ticket.`, { command: 'meshwork leave' }));
  add(status.isolated, 'warn', 'This node reaches no other member. Its writes are stored here, and delivered later.', { cure: { label: 'Find the cause', act: diagnose } });
  for (const { text, command } of availability?.problems ?? []) add(true, 'warn', `${text}:`, { command });
  add(strong.no_majority, 'warn', strong.no_majority);
  add(strong.group && strong.role !== 'none' && !strong.leader && !strong.no_majority, 'warn', 'The strong group is electing a leader. Strong keys and locks wait for it.');
  for (const { archive, lag_ms: ms, problem } of archives) add(problem, 'warn', `The archive ${archive} is ${span(Math.floor(ms / 1000))} behind: ${problem}`);
  for (const { service, problem, since_ms: since } of failing) add(true, 'warn', `Sagas wait for the service ${service}, which has failed since ${clock(Number(since))}: ${problem}`);
  for (const { name, disk, me } of there.slice(0, 64)) add(disk && !me, 'warn', `The disk of ${name} ${disk === 'full' ? 'is full' : 'has failed'}. It stores no new copies.`);
  for (const { namespace, copies, copies_least: least } of status.gathered ?? []) add(copies > least, 'warn', `Keys of ${namespace}/ should have ${count(copies)} copies, and have ${count(least)}.`);
  there.filter(member => member.state !== 'alive').forEach(member => found.push(absence(member)));
  const behind = there.filter(isBehind).sort((a, b) => b.lag_deltas - a.lag_deltas);
  add(behind.length, 'busy', `Sending ${behind.slice(0, 3).map(member => `${lag(member)} to ${member.name}`).join(', ')}${behind.length > 3 ? `, and more to ${many(behind.length - 3, 'other member')}` : ''}.`);
  add(filling, 'busy', `Copying ${many(filling, 'partition')} to this node.`);
  add(leaving, 'busy', `Handing ${many(leaving, 'partition')} over to other members.`);
  add(status.seeks_members, 'busy', 'Looking for the members of the mesh.');
  const releases = new Map();
  there.filter(member => member.state === 'alive').forEach(({ name, release = '0.1.0' }) => releases.set(release, [...releases.get(release) ?? [], name]));
  add(releases.size > 1, 'note', `Members run different releases: ${[...releases].sort().map(([release, names]) => `${release} on ${listed(names.slice(0, 4))}${names.length > 4 ? ' and others' : ''}`).join('; ')}.`);
  return found;
}

/** The neighbours, and the changes that no replica has yet. */
function neighbourNotes(there, neighbours, unreplicated) {
  const notes = [[true, 'In sync'], [false, 'Syncing']].flatMap(([state, words]) => {
    const names = there.filter(({ id }) => neighbours[id] === state).map(({ name }) => name);
    return names.length ? { level: 'note', text: `${words} with the ${names.length > 1 ? 'neighbours' : 'neighbour'} ${listed(names)}.` } : [];
  });
  return unreplicated ? [...notes, { level: 'busy', text: `No replica has the changes of ${many(unreplicated, 'key')} yet.` }] : notes;
}

/** The contents of files that would be lost with the laptops. The only member of a mesh waits for nothing. */
function contentNotes(there, bytes) {
  const servers = there.filter(({ id }) => shares[id]?.role === 'server').map(({ name }) => name);
  return bytes && there.length > 1 ? [{ level: 'busy', text: `${size(bytes)} of files have yet to reach ${servers.length ? listed(servers) : 'another member'}.` }] : [];
}

/** The time since which changes wait for each member. The page reports only those that wait for more than 3 s. */
const waiting = new Map();
function isBehind(member) {
  if (member.state !== 'alive' || !lag(member)) return !waiting.delete(member.id) && false;
  if (!waiting.has(member.id)) waiting.set(member.id, Date.now());
  return Date.now() - waiting.get(member.id) > 3000;
}

/** A laptop that is off for a weekend is not gone. */
const GONE_SECONDS = 3 * 24 * 3600;

function absence(member) {
  const { name, state, for_seconds: seconds, replaced_by: heir, holds_up: held } = member;
  if (state === 'suspect') return { level: 'warn', text: `${name} does not answer.` };
  const text = `${name} has been offline for ${span(seconds)}.`;
  if (held) {
    const waits = `${text} ${many(held, 'partition')} wait for it.`;
    if (seconds < GONE_SECONDS) return { level: 'warn', text: waits };
    return { level: 'warn', text: `${waits} If it is gone for good, remove it.`, cure: removal(member) };
  }
  const kept = heir ? `${heir} has taken over its data.` : lag(member) ? `This node keeps ${lag(member)} for it.` : 'It gets all changes when it returns.';
  return { level: 'note', text: `${text} ${kept}`, away: name };
}
const removal = ({ id, name }) => ({ label: 'Remove it', of: `${id} ${shares[id]?.last_copies}`, question: removalQuestion({ id, name }), act: () => removeMember(id) });

function removalQuestion({ id, name }) {
  const lost = shares[id]?.last_copies;
  return `Remove ${shorten(name, 20)} for good${lost ? `, and lose the last replica of ${many(lost, 'partition')}` : ''}?`;
}

function lag({ lag_deltas: deltas, lag_bytes: bytes, lag_partitions: partitions }) {
  const changes = deltas ? `${many(deltas, 'change')} (${size(bytes)})` : '';
  return [changes, partitions ? many(partitions, 'partition') : ''].filter(Boolean).join(', ');
}

async function diagnose({ target }) {
  target.disabled = true;
  setText(target, 'Testing the connections…');
  const found = await call('GET', 'doctor').then(({ advice }) => advice, error => [error.message]);
  const advice = found.length ? found : ['All connections work now.'];
  target.replaceWith(el('ul', { className: 'refusal' }, advice.map(line => el('li', {}, line))));
}

function tell(text) {
  $('log').hidden = false;
  $('news').prepend(el('li', {}, el('time', {}, clock(Date.now())), el('span', {}, text)));
  while ($('news').children.length > 20) $('news').lastChild.remove();
}

// ---- Members ----
const NEWS = { alive: 'is online', suspect: 'does not answer', down: 'is offline', left: 'has left the mesh', removed: 'was removed from the mesh' };

function showMembers(all) {
  const before = members;
  const changed = all.filter(member => before.get(member.id)?.state !== member.state);
  members = new Map(all.map(member => [member.id, member]));
  if (before.size) changed.forEach(member => tell(`${member.name} ${NEWS[member.state]}`));
  const rank = member => member.me ? -1 : ['suspect', 'down', 'alive', 'left', 'removed'].indexOf(member.state);
  const inOrder = all.toSorted((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name));
  keep($('list'), inOrder, member => member.id, memberItem, fillMember);
  showMap();
  if (changed.length) showCopies();
}

function memberItem({ id }) {
  const words = text => el('span', { className: 'unseen' }, text);
  return el('li', {}, el('details', { toggle: () => members.has(id) && fillMember($('list').querySelector(`[data-of="${id}"]`), members.get(id)) },
    el('summary', {}, el('span', {}, el('b', {}), el('small', {})),
      el('span', {}, words('Data: '), el('small', {}), el('span', { className: 'share', ariaHidden: true }, el('i'))),
      el('span', { className: 'trip' }, words('Round trip: '), el('span', {}))),
    el('dl', { className: 'words' }), el('span')));
}

function fillMember(item, member) {
  const [summary, facts, acts] = item.firstChild.children;
  const [title, data, trip] = summary.children;
  const [blocked, way] = wayTo(member);
  const share = member.partitions / 4096;
  setText(title.firstChild, member.name);
  title.firstChild.className = `state ${member.state}`;
  setText(title.lastChild, [way, lag(member) && `${lag(member)} to send`, member.disk && `disk ${member.disk}`].filter(Boolean).join(' · '));
  title.lastChild.className = blocked || member.disk ? 'why' : '';
  setText(data.children[1], member.storage ? `holds ${Math.round(share * 100)}%` : 'no data');
  data.lastChild.firstChild.style.width = `${share * 100}%`;
  data.lastChild.hidden = !member.storage;
  setText(trip.lastChild, !member.me && member.link && member.state !== 'down' && member.round_trip_ms ? shortTrip(member.round_trip_ms) : member.me ? 'here' : '–');
  if (!item.firstChild.open) return;
  const rows = {
    'State': `${{ alive: 'online', suspect: 'does not answer', down: 'offline', left: 'has left', removed: 'removed' }[member.state]} for ${span(member.for_seconds)}`,
    'No link': !member.link && member.unreached,
    'Replaced by': member.replaced_by,
    'Last return': member.refused_seconds_ago !== undefined && `refused ${span(member.refused_seconds_ago)} ago`,
    'Address': member.link?.address ?? member.addresses[0],
    'Partitions': member.storage && `${count(member.partitions)} of 4,096`,
    'To send': !member.me && (lag(member) || 'nothing'),
    'Role': shares[member.id]?.role,
    ...roomRows(spaces.get(member.id) ?? {}),
    'Zone': member.zone,
    'Power': member.battery && 'battery',
    'Rights': member.may && `${member.may.join(', ') || 'none'}${member.refused_changes ? `; ${many(member.refused_changes, 'change')} refused` : ''}`,
    'Release': member.release ?? '0.1.0',
    'Id': member.id.slice(0, 12),
  };
  const shown = Object.entries(rows).filter(([, text]) => text);
  keep(facts, shown.flatMap(([name, text]) => [[name, name], [`${name} is`, text]]), ([name]) => name, ([name]) => el(name.endsWith(' is') ? 'dd' : 'dt'), (cell, [, text]) => setText(cell, text));
  const canGo = !member.me && !isGone(member) && may('admin');
  const question = canGo ? removalQuestion(member) : '';
  if (acts.dataset.question === question) return;
  acts.dataset.question = question;
  acts.replaceChildren(...canGo ? [sureButton('Remove from the mesh', question, () => removeMember(member.id))] : []);
}

/** Returns the facts about the contents of files on a member. */
function roomRows({ cold, full, usage }) {
  const free = usage && Math.max(0, usage.room_bytes - usage.kept_bytes);
  return {
    'Tier': cold && 'cold storage',
    'Room': usage ? `${size(usage.kept_bytes)} used, ${full ? 'full' : `${size(free)} free`}` : full && 'full',
    'Cached': usage?.cached_bytes && size(usage.cached_bytes),
    'Warm reads': usage?.reads && `${Math.round(100 * usage.warm_reads / usage.reads)}% of ${count(usage.reads)}`,
  };
}

/** Returns whether a member has a connection problem, and a description of its connection. */
function wayTo({ me, rests, link, state, unreached, connected, for_seconds: seconds }) {
  if (me) return [false, 'this node'];
  if (isGone({ state })) return [false, state === 'left' ? 'has left' : 'removed'];
  if (state === 'down') return [false, `offline for ${span(seconds)}`];
  if (state === 'suspect') return [true, 'does not answer'];
  if (rests) return [false, 'idle until there is data to send'];
  if (!link || !connected) return [true, unreached ? `not reached: ${unreached}` : 'no connection'];
  if (link.through) return [false, `through ${link.through}`];
  return [false, { quic: 'direct', tcp: 'direct, by TCP', web: 'direct, as web traffic' }[link.transport] ?? link.transport];
}

function openMember(id) {
  const item = [...$('list').children].find(({ dataset }) => dataset.of === id);
  item.firstChild.open = true;
  item.scrollIntoView({ block: 'nearest' });
  item.querySelector('summary').focus({ preventScroll: true });
}

/** A member that is online hands its data over first. */
async function removeMember(id) {
  const { name, state } = members.get(id);
  tell(`${name} is being removed`);
  try {
    await call('POST', 'members/remove', { member: id, force: state === 'alive', patience_s: 10 });
  } catch (error) {
    tell(`${name} was not removed: ${error.message}`);
    $('log').open = true;
  }
  poll('status');
}

async function invite() {
  try {
    const { ticket } = await call('POST', 'invites', {});
    $('invited').replaceChildren(el('p', {}, 'Run this on the new machine within an hour:'), copyable(`meshwork join ${ticket}`));
  } catch (error) {
    setText($('invited'), error.message);
  }
}

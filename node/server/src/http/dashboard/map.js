// ---- The map: links of this node to the others, direct or through a relay ----
const RING_MAX = 6;

/** Returns the positions of the members: around this node if there are few, and otherwise in rows beside it. */
function layOut(others, width) {
  const relayed = new Map(others.filter(({ link }) => link?.through).map(member => [member.id, others.find(({ name }) => name === member.link.through)]));
  const places = new Map();
  if (others.length <= RING_MAX) return ring(others, width, relayed);
  // A member that is connected through a relay is placed below this relay.
  const direct = others.filter(({ id }) => !relayed.get(id));
  const inOrder = direct.flatMap(member => [member, ...others.filter(({ id }) => relayed.get(id) === member)]);
  inOrder.push(...others.filter(member => !inOrder.includes(member)));
  const sides = width >= 560 ? 2 : 1;
  const rows = Math.ceil(inOrder.length / sides);
  const height = rows * 22 + 12;
  const [x, y] = [sides === 2 ? width / 2 : 30, height / 2];
  inOrder.forEach(({ id }, at) => {
    const [side, row] = [at < rows ? 1 : -1, at % rows];
    const reach = (relayed.get(id) ? 136 : 112) * side;
    places.set(id, { x: x + reach, y: 17 + row * 22, anchor: side > 0 ? 'start' : 'end', row: true, side, end: side > 0 ? width : 0 });
  });
  return { height, x, y, places, relayed };
}

/** Places members with a direct link around this node, and the members that a relay connects behind this relay. */
function ring(others, width, relayed) {
  const direct = others.filter(({ id }) => !relayed.get(id));
  const spots = new Map([['me', [0, 0]]]);
  direct.forEach(({ id }, at) => {
    const turn = Math.PI * (direct.length === 1 ? 0 : 1 + 2 * at / direct.length);
    spots.set(id, [Math.cos(turn), Math.sin(turn)]);
    const behind = others.filter(other => relayed.get(other.id)?.id === id);
    behind.forEach((other, index) => {
      const bent = turn + (index - (behind.length - 1) / 2) * .6;
      spots.set(other.id, [Math.cos(turn) + .9 * Math.cos(bent), Math.sin(turn) + .9 * Math.sin(bent)]);
    });
  });
  others.filter(({ id }) => !spots.has(id)).forEach(({ id }, at) => spots.set(id, [1.6, at - .5]));
  const [xs, ys] = [0, 1].map(axis => [...spots.values()].map(spot => spot[axis]));
  const [left, top, wide, high] = [Math.min(...xs), Math.min(...ys), Math.max(...xs) - Math.min(...xs), Math.max(...ys) - Math.min(...ys)];
  const [room, height] = [Math.min(width - 130, 520), high > .1 ? 150 + 60 * Math.min(high, 3) : 84];
  const at = ([x, y]) => ({ x: width / 2 + (wide ? (x - left) / wide - .5 : 0) * room, y: 20 + (high > .1 ? (y - top) / high : 0) * (height - 66), row: false });
  return { height, ...at(spots.get('me')), places: new Map(others.map(({ id }) => [id, at(spots.get(id))])), relayed };
}

function showMap() {
  const width = $('map').clientWidth;
  if (!width) return;
  const me = [...members.values()].find(member => member.me);
  const others = [...members.values()].filter(member => !member.me && !isGone(member)).sort((a, b) => a.name.localeCompare(b.name));
  const { height, x, y, places, relayed } = layOut(others, width);
  const edges = others.flatMap(member => {
    const to = places.get(member.id);
    const from = places.get(relayed.get(member.id)?.id) ?? { x, y };
    if (member.state === 'down' || !(member.link || member.rests)) return [];
    const d = !to.row ? `M${from.x} ${from.y}L${to.x} ${to.y}` : from.row ? `M${from.x} ${from.y}V${to.y}H${to.x}`
      : `M${x} ${y}C${x + 62 * to.side} ${y} ${x + 50 * to.side} ${to.y} ${to.x} ${to.y}`;
    return [el('path', { class: `edge${member.rests ? ' rests' : ''}`, d }), lag(member) && el('path', { class: 'flow', d })].filter(Boolean);
  });
  const dots = others.map(member => {
    const at = places.get(member.id);
    const words = mapWords(member, at.row);
    const name = shorten(member.name, at.row ? Math.floor((Math.abs(at.end - at.x) - 24 - 6.5 * words.length) / 7.2) : 16);
    const label = at.row
      ? [el('text', { x: at.x + 10 * at.side, y: at.y + 4, 'text-anchor': at.anchor }, name), el('text', { class: 'under', x: at.end, y: at.y + 4, 'text-anchor': at.side > 0 ? 'end' : 'start' }, words)]
      : [el('text', { x: at.x, y: at.y + 22, 'text-anchor': 'middle' }, name), el('text', { class: `under ${member.state === 'suspect' ? 'warn' : ''}`, x: at.x, y: at.y + 37, 'text-anchor': 'middle' }, words)];
    return el('g', { 'data-of': member.id, click: () => openMember(member.id) }, el('title', {}, `${member.name}: ${wayTo(member)[1]}`), el('circle', { class: `dot ${member.state}`, cx: at.x, cy: at.y, r: at.row ? 5 : 8 }), label);
  });
  const self = !me ? [] : [el('circle', { class: 'dot me', cx: x, cy: y, r: 10 }), el('text', { x: others.length > RING_MAX && width < 560 ? 6 : x, y: y + 26, 'text-anchor': others.length > RING_MAX && width < 560 ? 'start' : 'middle' }, shorten(me.name, 12))];
  const direct = others.filter(({ link, state }) => link && !link.through && state !== 'down').length;
  const summary = `${me?.name ?? 'This node'} has ${many(direct, 'direct link')}, and ${many([...relayed].length, 'link')} through a relay. The list below has the details.`;
  $('map').replaceChildren(el('svg', { viewBox: `0 0 ${width} ${height}`, height, role: 'img', 'aria-label': summary }, edges, self, dots));
}

/** Returns the round-trip time of a member, or the reason for which there is none. */
function mapWords(member, inRow) {
  if (member.state === 'down') return 'offline';
  if (member.state === 'suspect') return 'no answer';
  if (lag(member)) return `${size(member.lag_bytes)} to send`;
  if (member.rests) return 'idle';
  if (!member.link) return 'no link';
  const trip = member.round_trip_ms ? `${shortTrip(member.round_trip_ms)}` : 'linked';
  return member.link.through && !inRow ? `${trip}, relayed` : trip;
}
const shortTrip = ms => `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;

// ---- Traffic of this node. A restart resets the counters, so the first figures after it are skipped. ----
let counted = null;
function showTraffic(pid, net) {
  const now = { pid, at: Date.now(), sent: net.bytes_out, received: net.bytes_in };
  const before = counted;
  counted = now;
  if (!before || before.pid !== pid || now.sent < before.sent || now.received < before.received) return setText($('traffic'), '');
  const rate = name => size((now[name] - before[name]) * 1000 / Math.max(1, now.at - before.at));
  setText($('traffic'), `↑ ${rate('sent')}/s  ↓ ${rate('received')}/s`);
}

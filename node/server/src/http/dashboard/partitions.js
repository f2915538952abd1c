// ---- Copies of the data, by partition ----
const SIDE = 64;
const grid = { placement: null, copies: [], filling: new Set(), leaving: new Set(), at: 0, pixels: 0 };

function showPlacement(placement) {
  Object.assign(grid, { placement, filling: new Set(placement.filling), leaving: new Set(placement.leaving) });
  const names = placement.members.toSorted((a, b) => a.name.localeCompare(b.name));
  keep($('chosen'), [{ id: '', name: 'all copies' }, ...names], ({ id }) => id, ({ id }) => el('option', { value: id }), (option, { name }) => setText(option, name));
  showCopies();
}
/** Whether a copy is complete and on a member that is online. */
function counts(holder, partition) {
  const member = members.get(grid.placement.members[holder].id);
  return !member || member.state === 'alive' && !(member.me && grid.filling.has(partition));
}

function showCopies() {
  if (!grid.placement) return;
  grid.copies = grid.placement.replicas.map((holders, partition) => holders.filter(holder => counts(holder, partition)).length);
  const least = Math.min(...grid.copies);
  const wanted = Math.max(...grid.placement.replicas.map(holders => holders.length));
  setText($('partitions').firstChild, least < wanted ? `Copies: at least ${least} of ${wanted} online` : `Copies: ${least} of ${wanted} online`);
  if ($('partitions').open) draw();
}

const shade = (copies, of) => copies === 0 ? '--none' : ['--full', '--short-1', '--short-2'][Math.min(2, of - copies)];
/** Colours each square by the copies that are online, or by whether the chosen member has one. */
function draw() {
  const [canvas, scale] = [$('grid'), devicePixelRatio];
  grid.pixels = Math.max(4, Math.floor(Math.min($('partitions').clientWidth, 440) * scale / SIDE));
  canvas.width = canvas.height = SIDE * grid.pixels;
  canvas.style.width = `${SIDE * grid.pixels / scale}px`;
  const [pen, style, groups] = [canvas.getContext('2d'), getComputedStyle(document.body), new Map()];
  const chosen = grid.placement.members.findIndex(member => member.id === $('chosen').value);
  grid.placement.replicas.forEach((holders, partition) => {
    const copies = grid.copies[partition];
    const [colour, meaning] = chosen < 0 ? [shade(copies, holders.length), `${copies} of ${many(holders.length, 'copy', 'copies')}`]
      : holders.includes(chosen) ? ['--link', `on ${memberName($('chosen').value)}`] : ['--line', 'on other members'];
    const group = groups.get(meaning) ?? { colour, fill: style.getPropertyValue(colour), partitions: 0 };
    groups.set(meaning, group);
    group.partitions += 1;
    pen.fillStyle = group.fill;
    pen.fillRect(partition % SIDE * grid.pixels, Math.floor(partition / SIDE) * grid.pixels, grid.pixels - 1, grid.pixels - 1);
  });
  $('legend').replaceChildren(...[...groups].sort().reverse().map(([meaning, { colour, partitions }]) => {
    const swatch = el('i', { className: 'swatch' });
    swatch.style.background = `var(${colour})`;
    return el('span', {}, swatch, `${meaning}: ${count(partitions)}`);
  }));
  point(grid.at);
}

/** Names a partition and its holders. */
function point(partition) {
  grid.at = partition;
  const holders = grid.placement.replicas[partition].map(holder => `${grid.placement.members[holder].name}${counts(holder, partition) ? '' : ' (not counted)'}`);
  const moving = grid.filling.has(partition) ? ' It is being copied to this node.' : grid.leaving.has(partition) ? ' This node hands it over.' : '';
  const text = `Partition ${count(partition)}: ${holders.join(', ') || 'no member'}.${moving}`;
  const cell = grid.pixels / devicePixelRatio;
  const place = `translate(${partition % SIDE * cell}px, ${Math.floor(partition / SIDE) * cell}px)`;
  Object.assign($('cell').style, { width: `${cell}px`, height: `${cell}px`, transform: place });
  $('grid').setAttribute('aria-valuenow', partition);
  $('grid').setAttribute('aria-valuetext', text);
  if (!$('cell').hidden) setText($('reading'), text);
}

function pointAt(event) {
  const [x, y] = [event.offsetX, event.offsetY].map(offset => Math.max(0, Math.min(SIDE - 1, Math.floor(offset * SIDE / $('grid').clientWidth))));
  $('cell').hidden = false;
  if (grid.placement) point(y * SIDE + x);
}
function walkGrid(event) {
  const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -SIDE, ArrowDown: SIDE, Home: -SIDE * SIDE, End: SIDE * SIDE }[event.key];
  if (!step || !grid.placement) return;
  event.preventDefault();
  point(Math.max(0, Math.min(SIDE * SIDE - 1, grid.at + step)));
}

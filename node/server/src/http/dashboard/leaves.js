// ---- Leaves ----
function readLeaves() {
  return call('GET', `leaves?limit=8&id=${encodeURIComponent($('leaf-id').value.trim())}`);
}

function showLeaves({ leaves, next, connected_here: here }) {
  $('fleet').hidden = !leaves.length && !$('leaf-id').value;
  setText($('fleet-said'), `${many(here, 'leaf is', 'leaves are')} connected to this node.${next ? ' “meshwork leaves” lists all of the mesh.' : ''}`);
  keep($('leaves'), leaves, ({ id }) => id, leafItem, fillLeaf);
}

const leafItem = ({ id }) => el('li', {}, el('span', {}, el('b', { className: 'state' }), el('small')),
  sureButton('Revoke', `Revoke ${shorten(id, 8)}?`, () => revokeLeaf(id), { 'aria-label': `Revoke ${id}` }));

function fillLeaf(item, leaf) {
  const { id, name, labels, member, heard_ms: heard, release, waiting, revoked } = leaf;
  const [title, facts] = item.firstChild.children;
  setText(title, name ? `${name} (${id})` : id);
  title.className = `state${member && !revoked ? ' alive' : ''}`;
  item.lastChild.hidden = revoked;
  const state = revoked ? 'revoked' : member ? `connected to ${member}` : 'offline';
  setText(facts, [
    ...Object.entries(labels).map(([key, value]) => `${key}=${value}`),
    state,
    `last contact ${ago(heard)}`,
    `release ${release}`,
    many(waiting, 'waiting change'),
    leaf.readings_waiting && many(leaf.readings_waiting, 'waiting reading'),
    leaf.readings_dropped && many(leaf.readings_dropped, 'dropped reading'),
    leaf.near_limits.length && `near its limits: ${leaf.near_limits.join(', ')}`,
  ].filter(Boolean).join(' · '));
}

const revokeLeaf = leaf => call('POST', 'leaves/revoke', { leaf }).then(() => poll('leaves'), error => refuse(parts.leaves, error));

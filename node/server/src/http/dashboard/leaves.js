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

function fillLeaf(item, { id, name, member, contact_ms: contact, release, waiting, revoked }) {
  const [title, facts] = item.firstChild.children;
  setText(title, name ? `${name} (${id})` : id);
  title.className = `state${member && !revoked ? ' alive' : ''}`;
  item.lastChild.hidden = revoked;
  const state = revoked ? 'revoked' : member ? `connected to ${member}` : `last contact ${ago(contact)}`;
  setText(facts, `${state} · release ${release} · ${many(waiting, 'waiting change')}`);
}

const revokeLeaf = leaf => call('POST', 'leaves/revoke', { leaf }).then(() => poll('leaves'), error => refuse(parts.leaves, error));

// ---- The strong group, and locks ----
function showStrong({ group, leader, role, revision, term, namespaces, members: voters }) {
  const people = voters.map(({ node, role, lag, heard }) =>
    `${memberName(node)}${role === 'learner' ? ' (learner)' : ''}${heard === false ? ' (no answer)' : lag ? ` (${many(lag, 'entry', 'entries')} behind)` : ''}`);
  const facts = group ? {
    'Leader': leader ? memberName(leader) : 'unknown to this node',
    'Voters': people.join(', '),
    'This node': { voter: 'voter', learner: 'learner, with a copy', none: 'not a voter' }[role],
    'Revision': `${count(revision)}, in term ${count(term)}`,
    'Namespaces': namespaces.filter(name => !name.startsWith('meshwork.')).join(', ') || 'none yet: “meshwork namespace create bank --strong” creates one',
  } : { 'Group': 'None yet. It starts with a member that has “voter = true” in its settings.toml.' };
  setText($('strong').firstChild, group ? `Strong keys and locks: ${many(voters.filter(({ role }) => role !== 'learner').length, 'voter')}` : 'Strong keys and locks');
  $('group').replaceChildren(...Object.entries(facts).flatMap(([name, text]) => [el('dt', {}, name), el('dd', {}, text)]));
}

async function lookUpLock(event) {
  event.preventDefault();
  const key = $('lock').value.trim();
  try {
    const { holders, waiters } = await call('GET', `strong/locks/${address(key)}`);
    const held = holders.map(({ mode, token, note }) => `${oneLine(note) || 'a holder without a note'} (${mode}, fencing token ${count(token)})`);
    setText($('lock-said'), `${held.length ? `${key} is held by ${held.join('; ')}` : `${key} is free`}${waiters ? `; ${count(waiters)} in line` : ''}.`);
  } catch (error) {
    setText($('lock-said'), error.message);
  }
}

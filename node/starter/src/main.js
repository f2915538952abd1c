// The app: a list of site visits with photos. Replace it with your own.

import { liveFile } from 'meshwork';
import schema from '../schema.json';
import { find, newRow } from './elements.js';
import { showProblem, showSyncState } from './indicator.js';
import { openSession } from './session.js';
import { keepAppOffline } from './updates.js';
/** @import { Replica } from 'meshwork' */

// The worker comes first, so that an update can repair a version that fails to start.
keepAppOffline();
start().catch(showProblem);

async function start() {
  const { mesh, home } = await openSession();
  const visits = mesh.collection(`${home}visits/`, { schema });
  const photoKey = (/** @type {string} */ id) => `${home}photos/${id}`;

  const form = find('#new-visit', HTMLFormElement);
  const site = find('[name=site]', HTMLInputElement, form);
  const price = find('[name=price]', HTMLInputElement, form);
  const photo = find('[name=photo]', HTMLInputElement, form);
  const add = find('[name=add]', HTMLButtonElement, form);
  form.onsubmit = async event => {
    event.preventDefault();
    const file = photo.files?.[0];

    add.disabled = true;
    try {
      // A write waits until this device has stored it, and never for the network.
      const { id } = await visits.add({ title: site.value, price: Number(price.value) });
      if (file) mesh.putFile(photoKey(id), file);
      form.reset();
    } catch (error) {
      // The indicator shows the refusal, and the form keeps the input for a correction.
      console.warn(error);
    } finally {
      add.disabled = false;
    }
  };

  const list = find('#visits', HTMLElement);
  /** @type {Map<string, ReturnType<typeof createRow>>} */
  const rows = new Map();
  visits.live().subscribe(all => {
    const ids = new Set(all.map(visit => visit.id));
    for (const [id, row] of rows) {
      if (ids.has(id)) continue;
      row.remove();
      rows.delete(id);
    }

    for (const [place, visit] of all.entries()) {
      const { id } = visit;
      const row = rows.get(id) ?? createRow(mesh, photoKey(id), () => visits.delete(id));
      rows.set(id, row);

      const { element } = row;
      find('span', HTMLElement, element).textContent = `${visit.title}: ${visit.price}`;
      // A row that is in its place stays untouched, so that its button keeps the focus.
      if (list.children[place] !== element) list.insertBefore(element, list.children[place]);
    }
  });

  showSyncState(mesh);
  find('main', HTMLElement).hidden = false;
}

/**
 * @param {Replica} mesh
 * @param {string} photoKey
 * @param {() => void} deleteVisit
 */
function createRow(mesh, photoKey, deleteVisit) {
  const element = newRow('#visit');

  const image = find('img', HTMLImageElement, element);
  const unsubscribe = liveFile(mesh, photoKey).subscribe(({ url }) => {
    image.hidden = !url;
    if (url) image.src = url;
  });

  find('button', HTMLElement, element).onclick = () => {
    deleteVisit();
    mesh.delete(photoKey);
  };

  const remove = () => {
    unsubscribe();
    element.remove();
  };
  return { element, remove };
}

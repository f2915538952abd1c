// ---- Files of any size. A register with a file has its description, and the content comes separately. ----
const SHOWN_BYTES_MAX = 20e6;
const SAVED_BYTES_MAX = 500e6;

/** Whether the value begins with the mark of files. `docs/formats.md` describes the bytes. */
const isFile = value => value?.base64?.startsWith('/213ZmlsZQ') ?? false;

/** Returns the hash, the length, the date and the media type that the value of a file contains. */
function fileFacts({ base64 }) {
  const head = bytesOf({ base64: base64.slice(0, 280) });
  let at = 56;
  const number = () => {
    let [value, scale] = [0, 1];
    do { value += (head[at] & 127) * scale; scale *= 128; } while (head[at++] > 127);
    return value;
  };
  const [hash, bytes, zigzag, , length] = [[...head.subarray(24, 56)].map(hex).join(''), number(), number(), number(), number()];
  return { hash, bytes, modified: zigzag % 2 ? -(zigzag + 1) / 2 : zigzag / 2, type: new TextDecoder().decode(head.subarray(at, at + length)) };
}
const describeFile = value => {
  const { bytes, type } = fileFacts(value);
  return `${type || 'file'}, ${size(bytes)}`;
};

function saveAs(href, name) {
  el('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

/** Shows an image, or a button that saves the file. */
function showFile(value) {
  const { hash, bytes, type } = fileFacts(value);
  const { key } = pane;
  const said = el('small', {}, describeFile(value));
  if (key === null) return said;
  const name = nameOf(key).split('/').at(-1);
  const load = async use => {
    try {
      const response = await client.request('GET', `files/${address(key)}?hash=${hash}`);
      use(URL.createObjectURL(await response.blob()));
    } catch (error) {
      setText(said, `${describeFile(value)}: ${error.message}`);
    }
  };
  const save = () => load(href => saveAs(href, name));
  const image = el('img', { alt: `The image ${name}`, load: ({ target }) => URL.revokeObjectURL(target.src) });
  const isShown = type.startsWith('image/') && bytes <= SHOWN_BYTES_MAX;
  if (isShown) load(href => { image.src = href; });
  const tier = el('small');
  if ([...spaces.values()].some(({ cold }) => cold)) showTier(tier, key);
  return el('div', { className: 'kind' }, isShown ? image : null, said, tier,
    bytes <= SAVED_BYTES_MAX ? button('Save as a file', save, { className: 'plain' }) : copyable(`meshwork files get ${shellWord(key)}`));
}

/** Names the tier of a file, and the members with its content. A failure leaves the place empty. */
async function showTier(place, key) {
  const { content } = await call('GET', `where/${address(key)}`).catch(() => ({}));
  if (content) setText(place, `${content.tier}, on ${listed(content.copies.map(({ name }) => name)) || 'no member that is online'}`);
}

/** Writes a file of the user as the value of the open key. */
const sendFile = file => client.request('PUT', `files/${address(pane.key)}?modified_ms=${file.lastModified}`, { body: file }).then(answer => answer.json());

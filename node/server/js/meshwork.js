// The JavaScript client of Meshwork, for browsers and Node.js.
// SPDX-License-Identifier: MIT OR Apache-2.0

export { AutomergeLink } from './src/automerge.js';
export { BaseChange, Change } from './src/change.js';
export { Meshwork } from './src/client.js';
export { Collection } from './src/collection.js';
export { CustomHandle } from './src/custom.js';
export { bytesOf, fromJson, keyPath, percentEncoded, toJson } from './src/data.js';
export { MeshworkError } from './src/errors.js';
export { CounterHandle, SequenceHandle, SetHandle, ValueHandle } from './src/handles.js';
export { liveFile } from './src/live-file.js';
export { LiveKeys } from './src/live-keys.js';
export { LiveList } from './src/live-list.js';
export { LocalChange } from './src/local-changes.js';
export { Replica } from './src/replica.js';
export { SignIn, userPrefix } from './src/sign-in.js';
export { Store } from './src/store.js';
export { Stream, Watch } from './src/streams.js';
export { SharedText } from './src/text.js';

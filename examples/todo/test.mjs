// Tests one list in two browsers, each with its own node: connected, apart, and connected again.
//
//   MESHWORK_URLS=ws://127.0.0.1:7119/automerge?token=…,ws://127.0.0.1:7129/automerge?token=… \
//   MESHWORK_BROWSER_MODULES=folder-with-playwright-core node test.mjs
//
// Run `vendor.sh` first. Chromium has to be on the PATH.
import assert from "node:assert/strict"
import { accessSync, constants } from "node:fs"
import { readFile } from "node:fs/promises"
import { createServer } from "node:http"
import { createRequire } from "node:module"
import { connect, createServer as createTcpServer } from "node:net"
import { delimiter, extname, join, resolve } from "node:path"
import { fileURLToPath } from "node:url"

const DEADLINE_MS = 30_000
const KEYSTROKES = 100
const KEYSTROKE_EVERY_MS = 150
const DOCUMENTS = 200
const HERE = fileURLToPath(new URL(".", import.meta.url))
const TYPES = { ".html": "text/html", ".js": "text/javascript" }

const nodes = (process.env.MESHWORK_URLS ?? "").split(",").map((url) => new URL(url))
assert.equal(nodes.length, 2, "MESHWORK_URLS names two nodes, with a comma between them")
const modules = createRequire(join(resolve(process.env.MESHWORK_BROWSER_MODULES ?? "."), "from-here.js"))
const { chromium } = modules("playwright-core")

const site = createServer(async (request, response) => {
  const path = new URL(request.url, "http://site").pathname
  const file = path === "/" ? "index.html" : path.slice(1)
  const body = await readFile(join(HERE, file)).catch(() => undefined)
  response.writeHead(body ? 200 : 404, { "content-type": TYPES[extname(file)] ?? "text/plain" }).end(body)
})
const page = `http://127.0.0.1:${await listen(site)}/`

/** A proxy for a node that can cut the network: connections break, and new ones fail. */
class Cable {
  #sockets = new Set()
  #isCut = false
  #server

  constructor(node) {
    this.#server = createTcpServer((near) => {
      if (this.#isCut) return near.destroy()
      const far = connect(Number(node.port), node.hostname)
      for (const [from, to] of [[near, far], [far, near]]) {
        this.#sockets.add(from)
        from.setNoDelay(true).pipe(to)
        from.on("error", () => to.destroy()).on("close", () => { this.#sockets.delete(from); to.destroy() })
      }
    })
  }

  async address() {
    return `http://127.0.0.1:${await listen(this.#server)}`
  }

  cut() {
    this.#isCut = true
    for (const socket of this.#sockets) socket.destroy()
  }

  heal() {
    this.#isCut = false
  }
}

const browser = await chromium.launch({
  executablePath: onPath(["chromium", "chromium-browser", "google-chrome"]),
  args: ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic", "--no-first-run"],
})
const cable = new Cable(nodes[0])
let passed = 0
let failed = 0
let anna
let ben

await check("a list made on one node opens on the other", async () => {
  anna = await visit("Anna", page, await cable.address(), nodes[0])
  await add(anna, "Milk")
  await saved(anna)
  ben = await visit("Ben", anna.url(), `http://${nodes[1].host}`, nodes[1])
  await item(ben, "Milk").waitFor()
})

await check("each sees who else is here", async () => {
  await anna.getByText("Also here: Ben").waitFor()
  await ben.getByText("Also here: Anna").waitFor()
})

await check("both add and reorder at once", async () => {
  await Promise.all([
    (async () => { for (const title of ["Bread", "Tea", "Salt"]) await add(anna, title) })(),
    (async () => { for (const title of ["Tickets", "Passport", "Map"]) await add(ben, title) })(),
  ])
  await Promise.all([item(anna, "Map").waitFor(), item(ben, "Salt").waitFor()])
  await Promise.all([press(anna, "Move Map", "ArrowUp", 3), press(ben, "Move Salt", "ArrowUp", 2)])
  assert.deepEqual((await agreed()).map(({ title }) => title).sort(), ["Bread", "Map", "Milk", "Passport", "Salt", "Tea", "Tickets"])
})

await check("an item is moved by the pointer, and others see it", async () => {
  const [first] = await list(anna)
  const grip = await anna.getByLabel(`Move ${first.title}`, { exact: true }).boundingBox()
  const end = await anna.locator("#items > li").last().boundingBox()
  await anna.mouse.move(grip.x + 10, grip.y + 10)
  await anna.mouse.down()
  await anna.mouse.move(grip.x + 10, end.y + end.height, { steps: 20 })
  await anna.mouse.up()
  assert.equal((await agreed()).at(-1).title, first.title)
})

await check("what two type into one note at once stays whole", async () => {
  for (const page of [anna, ben]) await openNote(page, "Milk")
  await anna.getByLabel("Note for Milk").fill("|")
  await until(ben, (text) => document.querySelector("details[open] .note").value === text, "|")
  await anna.getByLabel("Note for Milk").press("Home")
  await ben.getByLabel("Note for Milk").press("End")
  await Promise.all([
    anna.getByLabel("Note for Milk").pressSequentially("two litres of oat milk", { delay: 40 }),
    ben.getByLabel("Note for Milk").pressSequentially("from the shop at the corner", { delay: 40 }),
  ])
  const { note } = (await agreed()).find(({ title }) => title === "Milk")
  assert.equal(note, "two litres of oat milk|from the shop at the corner")
})

await check("what was done apart is there, also after a reload, and comes together", async () => {
  cable.cut()
  await anna.getByText("No connection to the node").waitFor()
  await add(anna, "Written on the train")
  await anna.getByLabel("Tea is done").check()
  await anna.getByLabel("Map is done").check()
  await press(anna, "Move Bread", "ArrowUp", 1)
  await anna.getByLabel("Note for Milk").press("Home")
  await anna.getByLabel("Note for Milk").pressSequentially("Apart: ")
  await add(ben, "Written at home")
  await ben.getByLabel("Delete Map", { exact: true }).click()
  await press(ben, "Move Bread", "ArrowDown", 1)
  await ben.getByLabel("Note for Milk").press("End")
  await ben.getByLabel("Note for Milk").pressSequentially(".")
  await kept(anna, "Apart: ")
  await anna.reload()
  await item(anna, "Written on the train").waitFor()
  assert.equal((await list(anna)).some(({ title }) => title === "Written at home"), false)

  cable.heal()
  await item(anna, "Written at home").waitFor()
  await item(ben, "Written on the train").waitFor()
  const items = await agreed()
  const titles = items.map(({ title }) => title).sort()
  assert.deepEqual(titles, ["Bread", "Milk", "Passport", "Salt", "Tea", "Tickets", "Written at home", "Written on the train"])
  assert.deepEqual(items.filter(({ done }) => done).map(({ title }) => title), ["Tea"])
  const { note } = items.find(({ title }) => title === "Milk")
  assert.equal(note, "Apart: two litres of oat milk|from the shop at the corner.")
  await Promise.all([saved(anna), saved(ben)])
})

await check("a keystroke gets to the other browser", async () => {
  await openNote(anna, "Tea")
  await anna.evaluate(() => {
    window.times = []
    document.activeElement.addEventListener("input", () => window.times.push(performance.timeOrigin + performance.now()), true)
  })
  await ben.getByLabel("Note for Tea").evaluate((field) => {
    window.times = []
    const { get, set } = Object.getOwnPropertyDescriptor(HTMLTextAreaElement.prototype, "value")
    const note = (value) => { while (window.times.length < value.length) window.times.push(performance.timeOrigin + performance.now()) }
    Object.defineProperty(field, "value", { get, set(value) { set.call(this, value); note(value) } })
  })
  for (let count = 1; count <= KEYSTROKES; count++) {
    const next = new Promise((done) => setTimeout(done, KEYSTROKE_EVERY_MS))
    await anna.keyboard.press("x")
    await until(ben, (count) => window.times.length >= count, count)
    await next
  }
  const [typed, shown] = await Promise.all([anna, ben].map((page) => page.evaluate(() => window.times)))
  const took = typed.map((time, index) => shown[index] - time).sort((a, b) => a - b)
  const at = (part) => `${took[Math.ceil(took.length * part) - 1].toFixed(1)} ms`
  console.log(`  keystroke to the other browser: p50 ${at(0.5)}, p99 ${at(0.99)} (${took.length}, one each ${KEYSTROKE_EVERY_MS} ms or later)`)
})

await check(`one client opens ${DOCUMENTS} documents that another made`, async () => {
  const made = await anna.evaluate(makeDocuments, { node: nodes[0].href, count: DOCUMENTS })
  const { contents, took } = await ben.evaluate(openDocuments, { node: nodes[1].href, urls: made.urls })
  assert.deepEqual(contents, Array.from({ length: DOCUMENTS }, (_, number) => ({ number })))
  console.log(`  ${DOCUMENTS} documents: saved after ${made.took.toFixed(0)} ms, opened on the other node in ${took.toFixed(0)} ms`)
})

await check("the page reports a deleted list and a refused token", async () => {
  const id = new URL(ben.url()).hash.split(":")[1]
  const headers = { Authorization: `Bearer ${nodes[1].searchParams.get("token")}` }
  assert.ok((await fetch(`http://${nodes[1].host}/v1/keys/automerge/${id}`, { method: "DELETE", headers })).ok)
  await ben.getByText("This list was deleted").waitFor()
  await ben.getByText("Node …").click()
  await ben.getByLabel("Its token").fill("wrong")
  await ben.getByText("Connect", { exact: true }).click()
  await ben.getByText("The node refuses: the token").waitFor()
})

// Playwright has no time limit for this, and kills what is left on exit.
await Promise.race([browser.close(), new Promise((done) => setTimeout(done, 10_000))])
site.close()
console.log(`${passed} passed, ${failed} failed`)
process.exit(failed ? 1 : 0)

async function check(name, test) {
  try {
    await test()
    passed += 1
    console.log(`ok: ${name}`)
  } catch (error) {
    failed += 1
    console.log(`FAILED: ${name}\n${error.stack}`)
    for (const page of [anna, ben]) if (page) console.log(`  ${await page.locator("#saved").innerText()}: ${JSON.stringify(await list(page))}`)
  }
}

/** Opens the page in a browser with its own storage, and connects it to a node. */
async function visit(name, url, address, node) {
  const context = await browser.newContext({ viewport: { width: 400, height: 1400 } })
  context.setDefaultTimeout(DEADLINE_MS)
  const page = await context.newPage()
  page.on("pageerror", (error) => { failed += 1; console.log(`FAILED: an error in ${name}'s page\n${error.stack}`) })
  await page.goto(url)
  await page.getByLabel("Your name").fill(name)
  await page.getByLabel("Address of your").fill(address)
  await page.getByLabel("Its token").fill(node.searchParams.get("token"))
  await page.getByText("Connect", { exact: true }).click()
  await page.locator("main:not([hidden])").waitFor()
  return page
}

function until(page, condition, argument) {
  return page.waitForFunction(condition, argument, { timeout: DEADLINE_MS })
}

function saved(page) {
  return page.getByText("Saved on the node", { exact: true }).waitFor()
}

function item(page, title) {
  return page.getByLabel(`Delete ${title}`, { exact: true })
}

async function add(page, title) {
  await page.getByLabel("New item").fill(title)
  await page.getByText("Add", { exact: true }).click()
}

async function press(page, label, key, times) {
  await page.getByLabel(label, { exact: true }).focus()
  for (let time = 0; time < times; time++) await page.keyboard.press(key)
}

async function openNote(page, title) {
  const row = page.locator("#items > li", { has: item(page, title) })
  if (await row.locator("details:not([open])").count()) await row.locator("summary").click()
  await row.locator(".note").focus()
}

/** The items that a page shows. */
function list(page) {
  return page.locator("#items > li").evaluateAll((rows) => rows.map((row) => ({
    title: row.querySelector(".title").value,
    done: row.querySelector("[type=checkbox]").checked,
    note: row.querySelector(".note").value,
  })))
}

/** Waits until both pages are saved and show the same items, and returns these items. */
async function agreed() {
  const end = Date.now() + DEADLINE_MS
  for (;;) {
    await Promise.all([saved(anna), saved(ben)])
    const [left, right] = await Promise.all([list(anna), list(ben)])
    if (JSON.stringify(left) === JSON.stringify(right)) return left
    if (Date.now() > end) assert.deepEqual(left, right)
  }
}

/** Waits until the storage of the browser contains a text. */
function kept(page, text) {
  return until(page, async (text) => {
    const { Repo, IndexedDBStorageAdapter } = await import("/vendor/automerge-repo.js")
    const stored = await new Repo({ storage: new IndexedDBStorageAdapter("todo") }).find(location.hash.slice(1))
    return JSON.stringify(stored.doc()).includes(text)
  }, text)
}

async function makeDocuments({ node, count }) {
  const { Repo, WebSocketClientAdapter } = await import("/vendor/automerge-repo.js")
  const adapter = new WebSocketClientAdapter(node)
  const store = new Promise((done) => adapter.on("peer-candidate", ({ peerMetadata }) => done(peerMetadata.storageId)))
  const repo = new Repo({ network: [adapter] })
  const begun = performance.now()
  const handles = Array.from({ length: count }, (_, number) => repo.create({ number }))
  const isSaved = async (handle) => {
    const id = await store
    while (`${handle.getSyncInfo(id)?.lastHeads}` !== `${handle.heads()}`) await new Promise((done) => handle.once("remote-heads", done))
  }
  await Promise.all(handles.map(isSaved))
  const took = performance.now() - begun
  await repo.shutdown()
  return { urls: handles.map(({ url }) => url), took }
}

async function openDocuments({ node, urls }) {
  const { Repo, WebSocketClientAdapter } = await import("/vendor/automerge-repo.js")
  const repo = new Repo({ network: [new WebSocketClientAdapter(node)] })
  const begun = performance.now()
  const handles = await Promise.all(urls.map((url) => repo.find(url)))
  const took = performance.now() - begun
  const contents = handles.map((handle) => handle.doc())
  await repo.shutdown()
  return { contents, took }
}

function listen(server) {
  return new Promise((done) => server.listen(0, "127.0.0.1", () => done(server.address().port)))
}

function onPath(names) {
  const files = process.env.PATH.split(delimiter).flatMap((folder) => names.map((name) => join(folder, name)))
  const found = files.find((file) => { try { return accessSync(file, constants.X_OK) ?? true } catch { return false } })
  assert.ok(found, `none of ${names} is on the PATH`)
  return found
}

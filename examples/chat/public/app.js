import {
  attempt,
  bubble,
  button,
  byId,
  fill,
  notice,
  onSubmit,
  person,
  roomLink,
  showError,
} from './view.js'

// The server provides the application's URL and the SDK, so this page needs no build step.
const url = await fetch('/.well-known/trellis.json').then(
  async (response) => {
    if (!response.ok) showError(new Error(await response.text()))
    return (localStorage.trellisUrl = (await response.json()).url)
  },
  () => localStorage.trellisUrl, // Without a network, use the URL from the last visit.
)
const load = (name) => import(new URL(`../${name}`, url).href)
const { App, DuplicateError, NotAllowedError, UnavailableError } = await load('client.js')
const { offline } = await load('offline.js')

const app = new App(url)
const queue = offline(app)
const rooms = app.collection('rooms')
const memberships = app.collection('memberships')
const messages = app.collection('messages')
const blocks = app.collection('blocks')

const messagesIn = (room) => messages.find`room = ${room} order by number desc`.limit(100)

/** The user's rooms, and the one that is open. */
let inbox = []
let room
let blockedUsers = []
let members = []
/** The numbers of the newest message in the open room, and of the last one marked as read. */
let newest = 0
let marked = 0

// The SDK resumes subscriptions after an outage, which the status line reports.
const onError = (error) => error instanceof UnavailableError || showError(error)

/** Returns a function that replaces a group of subscriptions whenever its argument changes. */
function subscriptions(subscribe) {
  let current
  let stops = []
  return (uuid) => {
    if (uuid === current) return
    current = uuid
    for (const stop of stops) stop()
    stops = uuid ? subscribe(uuid) : []
  }
}

const watchUser = subscriptions(() => [
  app.live('inbox', {}, showInbox, onError),
  blocks.expand('blocked').limit(200).live(showBlocks, onError),
])

const watchRoom = subscriptions((uuid) => {
  marked = 0
  showMessages([])
  showMembers([])
  const inRoom = memberships.find`room = ${uuid} order by created`.limit(200)
  return [
    messagesIn(uuid).expand('author').live(showMessages, onError),
    inRoom.expand('member').live(showMembers, onError),
  ]
})

const isOwner = () => room?.owner === app.user?.uuid

function showInbox(list = []) {
  inbox = list
  room = inbox.find(({ uuid }) => location.hash === `#${uuid}`)
  const links = inbox.map((other) => roomLink(other, other === room))
  fill('rooms', links)
  byId('room').hidden = !room
  byId('title').textContent = room?.title
  byId('addMember').hidden = !isOwner()
  byId('leave').textContent = isOwner() ? 'Delete room' : 'Leave room'
  watchRoom(room?.uuid)
}

function showMessages(list) {
  fill('messages', list.map((message) => bubble(message, app.user)).reverse())
  newest = list.find(({ number }) => number)?.number ?? 0
  markAsRead()
}

function markAsRead() {
  if (!room || document.hidden || newest <= Math.max(marked, room.lastRead)) return
  marked = newest
  queue.update(memberships, room.membership, { lastRead: newest }).catch(showError)
}

function showMembers(list) {
  members = list
  const row = ({ uuid, member, metadata }) => {
    const isOther = member !== app.user?.uuid
    const canBlock = isOther && !blockedUsers.includes(member)
    return person(
      metadata.expand.member,
      canBlock && button('Block', () => blocks.create({ blocked: member })),
      isOther && isOwner() && button('Remove', () => memberships.delete(uuid)),
    )
  }
  fill('members', list.map(row))
}

function showBlocks(list) {
  blockedUsers = list.map(({ blocked }) => blocked)
  const unblock = (block) => button('Unblock', () => blocks.delete(block))
  const rows = list.map((block) => person(block.metadata.expand.blocked, unblock(block)))
  fill('blocks', rows)
  showMembers(members)
}

onSubmit('account', (account, action) =>
  action === 'signUp' ? app.signUp(account) : app.signIn(account.username, account.password),
)

onSubmit('send', ({ text }) => {
  const preview = { metadata: { expand: { author: app.user } } }
  return queue.create(messagesIn(room.uuid), { room: room.uuid, text }, { preview })
})

onSubmit('newRoom', async ({ title }) => {
  const batch = app.batch()
  const { uuid } = batch.create(rooms, { title })
  batch.create(memberships, { room: uuid, member: app.user.uuid })
  const [created] = await batch.send()
  location.hash = created.uuid
})

onSubmit('addMember', async ({ username }) => {
  try {
    await memberships.create({ room: room.uuid, member: await app.call('findUser', username) })
  } catch (error) {
    if (error instanceof DuplicateError) throw new Error(`${username} is already a member.`)
    if (error instanceof NotAllowedError) throw new Error(`You cannot add ${username}.`)
    throw error
  }
})

byId('leave').onclick = ({ target }) => {
  if (!confirm(`${target.textContent} “${room.title}”?`)) return
  attempt(() => (isOwner() ? rooms.delete(room) : memberships.delete(room.membership)))
}

addEventListener('hashchange', () => showInbox(inbox))
document.addEventListener('visibilitychange', markAsRead)

app.onAuthChange(() => {
  const user = app.sessionExpired ? undefined : app.user
  byId('account').hidden = !!user
  byId('chat').hidden = !user
  const signOut = button('Sign out', () => app.signOut())
  fill('me', [person(user, signOut)])
  if (!user) showInbox([])
  watchUser(user?.uuid)
})

queue.subscribe(({ connection, rejected }) => {
  byId('connection').textContent =
    connection === 'offline' ? 'You are offline. Messages are sent when you reconnect.' : ''
  const notices = []
  for (const { id, body, outcome } of rejected) {
    const dismiss = () => queue.dismiss(id)
    const label = outcome === 'unknown' ? 'Possibly not sent' : 'Not sent'
    if (body?.text) notices.push(notice(`${label}: ${body.text}`, dismiss))
    else dismiss().catch(showError) // A read marker needs no attention.
  }
  fill('rejected', notices)
})

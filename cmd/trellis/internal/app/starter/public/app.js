const element = (id) => document.getElementById(id)
const showError = (error) => (element('message').textContent = error?.message ?? '')

// The server provides the application's URL and the SDK, so this page needs no build step.
const url = await fetch('/.well-known/trellis.json').then(
  async (response) => {
    if (!response.ok) showError(new Error(await response.text()))
    return (localStorage.trellisUrl = (await response.json()).url)
  },
  () => localStorage.trellisUrl, // Without a network, use the URL from the last visit.
)
const { App } = await import(new URL('../client.js', url).href)
const app = new App(url)
const notes = app.collection('notes')

function showNotes(all) {
  const item = (note) => Object.assign(document.createElement('li'), { textContent: note.text })
  element('notes').replaceChildren(...all.map(item))
}

let unsubscribe
app.onAuthChange((user) => {
  element('account').hidden = !!user
  element('add').hidden = !user
  unsubscribe?.()
  showNotes([])
  unsubscribe = user && notes.live(showNotes, showError)
  app.call('hello').then((text) => (element('greeting').textContent = text), showError)
})

function onSubmit(form, action) {
  form.onsubmit = (event) => {
    event.preventDefault()
    showError(null)
    const fields = Object.fromEntries(new FormData(form))
    action(fields, event.submitter).then(() => form.reset(), showError)
  }
}

onSubmit(element('account'), (fields, button) =>
  button?.id === 'signup' ? app.signUp(fields) : app.signIn(fields.username, fields.password),
)
onSubmit(element('add'), (fields) => notes.create(fields))
element('signout').onclick = () => app.signOut().catch(showError)

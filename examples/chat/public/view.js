// Builds the elements of the page. Text from users is never parsed as HTML.

export const byId = (id) => document.getElementById(id)
export const fill = (id, children) => byId(id).replaceChildren(...children)

function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties)
  created.append(...children.filter(Boolean))
  return created
}

/** Runs an action of the user, and displays its error. */
export async function attempt(action) {
  fill('errors', [])
  try {
    await action()
  } catch (error) {
    showError(error)
  }
}

export const button = (label, action) =>
  element('button', { onclick: () => attempt(action) }, label)

export const notice = (text, dismiss = () => {}) =>
  element('li', {}, element('span', {}, text), button('Dismiss', dismiss))

export const showError = (error) => fill('errors', [notice(error.message)])

/** Calls action with the fields of a form. It clears the form, and restores it after a failure. */
export function onSubmit(id, action) {
  const form = byId(id)
  form.onsubmit = (event) => {
    event.preventDefault()
    const fields = Object.fromEntries(new FormData(form))
    fill('errors', [])
    form.reset()
    action(fields, event.submitter?.name).catch((error) => {
      for (const [name, value] of Object.entries(fields)) form.elements[name].value ||= value
      showError(error)
    })
  }
}

const nameOf = (user) => user?.username ?? '…'

function avatar(user) {
  const letters = [...nameOf(user)]
  const hue = letters.reduce((sum, letter) => (sum * 37 + letter.codePointAt(0)) % 360, 0)
  const properties = { className: 'avatar', ariaHidden: true, style: `--hue: ${hue}` }
  return element('i', properties, letters[0])
}

export const person = (user, ...buttons) =>
  element('li', {}, avatar(user), element('span', {}, nameOf(user)), ...buttons)

export const roomLink = ({ uuid, title, unread }, isOpen) =>
  element(
    'a',
    { href: `#${uuid}`, ariaCurrent: isOpen ? 'page' : null },
    element('span', {}, title),
    unread > 0 && element('b', { title: 'Unread messages' }, unread),
  )

const timeFormat = new Intl.DateTimeFormat([], { dateStyle: 'medium', timeStyle: 'short' })

/** Displays a message. Until the server has stored it, it has no number. */
export function bubble({ number, text, created, metadata }, me) {
  const { author } = metadata.expand
  const time = number ? timeFormat.format(created) : 'Sending…'
  return element(
    'li',
    { className: !number ? 'own pending' : author?.uuid === me.uuid ? 'own' : '' },
    avatar(author),
    element('small', {}, element('b', {}, nameOf(author)), ' ', time),
    element('p', {}, text),
  )
}

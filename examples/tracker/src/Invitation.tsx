import { NotFoundError, type Team } from '@trellisdb/client'
import { useState } from 'react'
import { useAction } from './hooks'
import { app } from './trellis'
import { Alert } from './ui'

const storageKey = 'invitation'

/** Stores the link from an invitation email, because the invitee may have to sign up first. */
export function storeInvitation() {
  if (location.pathname !== '/join') return
  localStorage.setItem(storageKey, location.href)
  history.replaceState(null, '', '/teams')
}

export const storedInvitation = () => localStorage.getItem(storageKey)

export function describeInvitation(link: string) {
  const { inviterName = 'An admin', teamName = 'a team' } = app.invitations.describe(link)
  return `${inviterName} invited you to ${teamName}`
}

/** Offers to accept the stored invitation, if there is one. */
export function Invitation({ onJoin }: { onJoin(team: Team): void }) {
  const [link, setLink] = useState(storedInvitation)
  const { run, error, busy } = useAction()
  if (!link) return null

  const dismiss = () => {
    localStorage.removeItem(storageKey)
    setLink(null)
  }
  const accept = () => run(app.invitations.accept(link).then(onJoin).then(dismiss))
  const invalid = new Error('This invitation is no longer valid, or is for another address.')

  return (
    <>
      <fieldset className="card row" disabled={busy}>
        <b className="grow">{describeInvitation(link)}</b>
        <button className="link" onClick={dismiss}>
          Dismiss
        </button>
        <button className="primary" onClick={accept}>
          Accept
        </button>
      </fieldset>
      <Alert error={error instanceof NotFoundError ? invalid : error} />
    </>
  )
}

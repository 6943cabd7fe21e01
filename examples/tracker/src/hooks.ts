import type { Member, Team } from '@trellisdb/client'
import { createContext, useContext, useEffect, useState } from 'react'

/** The open team, and the controls to offer. The server's rules enforce the roles. */
export const TeamContext = createContext<{
  team: Team
  members: Member[]
  isAdmin: boolean
  canEdit: boolean
  nameOf(user: string | undefined): string
} | null>(null)

export const useTeam = () => useContext(TeamContext)!

/** Tracks writes: whether any is in flight, and the error of the last one. */
export function useAction() {
  const [pending, setPending] = useState(0)
  const [error, setError] = useState<Error>()
  function run(action: Promise<unknown>) {
    setError(undefined)
    setPending((count) => count + 1)
    action.catch(setError).finally(() => setPending((count) => count - 1))
  }
  return { run, error, busy: pending > 0 }
}

/** Returns `value` once it has stopped changing. */
export function useDebounced<T>(value: T) {
  const [debounced, setDebounced] = useState(value)
  useEffect(() => {
    const timer = setTimeout(() => setDebounced(value), 150)
    return () => clearTimeout(timer)
  }, [value])
  return debounced
}

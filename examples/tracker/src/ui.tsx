import type { ComponentProps, ReactNode } from 'react'
import { useAction, useTeam } from './hooks'
import logo from './logo.svg'
import { priorities, statuses, type Issue, type Status } from './trellis'

export function Logo() {
  return (
    <div className="logo">
      <img src={logo} alt="" /> Tracker
    </div>
  )
}

export function Alert({ error }: { error?: Error }) {
  return error && <p role="alert">{error.message}</p>
}

/** Shows that a query has failed, is loading or has no results. Otherwise it renders nothing. */
export function Placeholder(props: { of: { data?: object; error?: Error }; empty?: string }) {
  const { data, error } = props.of
  if (error) return <Alert error={error} />
  if (!data) return <p className="empty">Loading…</p>
  return (
    props.empty && Array.isArray(data) && !data.length && <p className="empty">{props.empty}</p>
  )
}

/** A form that is cleared after `save` succeeds, and keeps its input if `save` fails. */
export function Form(props: {
  save(fields: Record<string, string>): Promise<unknown>
  className?: string
  children: ReactNode
}) {
  const { run, error, busy } = useAction()
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault()
        const form = event.currentTarget
        const fields = Object.fromEntries(new FormData(form)) as Record<string, string>
        run(props.save(fields).then(() => form.reset()))
      }}
    >
      <fieldset disabled={busy} className={props.className ?? 'stack'}>
        {props.children}
      </fieldset>
      <Alert error={error} />
    </form>
  )
}

export function Field({ label, ...input }: { label: string } & ComponentProps<'input'>) {
  return (
    <label>
      {label} <input {...input} />
    </label>
  )
}

/** A select element. `options` maps values to labels. */
export function Select({
  options,
  ...select
}: { options: Record<string, string> } & ComponentProps<'select'>) {
  return (
    <select {...select}>
      {Object.entries(options).map(([value, label]) => (
        <option key={value} value={value}>
          {label}
        </option>
      ))}
    </select>
  )
}

/** A member's initials, on a color that differs from the other members' colors. */
export function Avatar({ user }: { user?: string }) {
  const { members, nameOf } = useTeam()
  const name = nameOf(user)
  if (!user) return <span className="avatar none" />
  const hue = 200 + 137 * members.findIndex(({ uuid }) => uuid === user)
  return (
    <span className="avatar" title={name} style={{ background: `oklch(54% 0.14 ${hue})` }}>
      {name.split(' ', 2).map(([initial]) => initial)}
    </span>
  )
}

export function StatusLabel({ status }: { status: Status }) {
  return <span className={`status ${status}`}>{statuses[status]}</span>
}

/** The priority and the due date of an issue. */
export function Tags({ issue }: { issue: Issue }) {
  return (
    <span className="row tags">
      <span className={`tag ${issue.priority}`}>{priorities[issue.priority]}</span>
      {issue.overdue && <span className="tag high">Overdue</span>}
      {issue.due && !issue.overdue && (
        <span className="tag">{formatDay(`${issue.due}T00:00`)}</span>
      )}
    </span>
  )
}

export function formatDay(time: number | string) {
  return new Date(time).toLocaleDateString(undefined, { month: 'short', day: 'numeric' })
}

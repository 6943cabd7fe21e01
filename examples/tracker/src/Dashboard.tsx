import { ql } from '@trellisdb/client'
import { useLiveQuery } from '@trellisdb/client/react'
import type { ReactNode } from 'react'
import { useTeam } from './hooks'
import { issues, priorities, statuses, type Issue, type Status } from './trellis'
import { Avatar, Placeholder, StatusLabel } from './ui'

type Group = Pick<Issue, 'status' | 'priority' | 'assignee'> & { count: number }

/** Live statistics. The server counts the issues, so the browser does not load them. */
export function Dashboard() {
  const { team, nameOf } = useTeam()
  const unfinished = ql`team = ${team.uuid} and not status = 'closed'`
  const byStatus = useLiveQuery(
    issues.aggregate<Group>`select status, count(*) where team = ${team.uuid} group by status`,
  )
  const byAssignee = useLiveQuery(
    issues.aggregate<Group>`select assignee, count(*) where ${unfinished} group by assignee`,
  )
  const byPriority = useLiveQuery(
    issues.aggregate<Group>`select priority, count(*) where ${unfinished} group by priority`,
  )

  return (
    <>
      <Placeholder of={byStatus} />
      <div className="columns">
        {(Object.keys(statuses) as Status[]).map((status) => (
          <section key={status} className="panel stat" aria-label={statuses[status]}>
            <StatusLabel status={status} />
            <strong>
              {byStatus.data && (byStatus.data.find((row) => row.status === status)?.count ?? 0)}
            </strong>
          </section>
        ))}
      </div>
      <div className="columns charts">
        <Chart
          title="Unfinished by assignee"
          groups={byAssignee}
          label={({ assignee }) => (
            <>
              <Avatar user={assignee} /> {assignee ? nameOf(assignee) : 'Unassigned'}
            </>
          )}
        />
        <Chart
          title="Unfinished by priority"
          groups={byPriority}
          label={({ priority }) => (
            <span className={`tag ${priority}`}>{priorities[priority]}</span>
          )}
        />
      </div>
    </>
  )
}

/** A bar chart, with the largest group first. */
function Chart(props: {
  title: string
  groups: { data?: Group[]; error?: Error }
  label(group: Group): ReactNode
}) {
  const rows = props.groups.data?.toSorted((a, b) => b.count - a.count)
  return (
    <section className="panel stack">
      <h2>{props.title}</h2>
      <Placeholder of={props.groups} empty="No unfinished issues." />
      {rows?.map((row, index) => (
        <div key={index} className="bar">
          <span className="row">{props.label(row)}</span>
          <div style={{ width: `${(100 * row.count) / rows[0].count}%` }} />
          <b>{row.count}</b>
        </div>
      ))}
    </section>
  )
}

import type { Entity } from '@trellisdb/client'
import { useLiveQuery } from '@trellisdb/client/react'
import { Link } from 'wouter'
import { useAction, useTeam } from './hooks'
import { issues, statuses, type Issue, type Status } from './trellis'
import { Alert, Avatar, Placeholder, Select, StatusLabel, Tags } from './ui'

const limit = 200
const dragType = 'application/x-issue'

/** A live board. A card moves immediately, and moves back if the server rejects the change. */
export function Board() {
  const { team } = useTeam()
  const { run, error } = useAction()
  const board = useLiveQuery(issues.find`team = ${team.uuid} order by number desc`.limit(limit))
  const move = (uuid: string, status: Status) => run(board.update({ uuid }, { status }))

  return (
    <>
      <Alert error={error} />
      <Placeholder of={board} empty="This team has no issues yet." />
      <div className="board">
        {(Object.keys(statuses) as Status[]).map((status) => {
          const cards = board.data?.filter((issue) => issue.status === status)
          return (
            <section
              key={status}
              aria-label={statuses[status]}
              onDragOver={(event) =>
                event.dataTransfer.types.includes(dragType) && event.preventDefault()
              }
              onDrop={(event) => move(event.dataTransfer.getData(dragType), status)}
            >
              <h2 className="row">
                <StatusLabel status={status} /> <small>{cards?.length}</small>
              </h2>
              {cards?.map((issue) => (
                <Card key={issue.uuid} issue={issue} move={(to) => move(issue.uuid, to)} />
              ))}
            </section>
          )
        })}
      </div>
      {board.data?.length === limit && (
        <p className="empty">These are the newest {limit} issues. Open Issues to see all.</p>
      )}
    </>
  )
}

/** A draggable card. Its menu moves it with a keyboard or a touch screen. */
function Card({ issue, move }: { issue: Entity<Issue>; move(status: Status): void }) {
  const { canEdit } = useTeam()
  return (
    <article
      className="card"
      draggable={canEdit}
      onDragStart={(event) => event.dataTransfer.setData(dragType, issue.uuid)}
    >
      <div className="row spread">
        <small>#{issue.number}</small>
        {canEdit && (
          <Select
            aria-label={`Status of #${issue.number}`}
            options={statuses}
            value={issue.status}
            onChange={(event) => move(event.target.value as Status)}
          />
        )}
      </div>
      <Link href={`/issues/${issue.number}`} draggable={false}>
        {issue.title}
      </Link>
      <div className="row spread">
        <Tags issue={issue} />
        <Avatar user={issue.assignee} />
      </div>
    </article>
  )
}

import { useLiveQuery } from '@trellisdb/client/react'
import { useState } from 'react'
import { useLocation } from 'wouter'
import { Attachments } from './Attachments'
import { Comments } from './Comments'
import { IssueForm } from './IssueForm'
import { useAction, useTeam } from './hooks'
import { issues, statuses, type Status } from './trellis'
import { Alert, Avatar, Placeholder, Select, Tags, formatDay } from './ui'

/** One issue with its attachments and comments, all of which are live. */
export function IssuePage({ number }: { number: number }) {
  const { team, canEdit, isAdmin, nameOf } = useTeam()
  const query = useLiveQuery(issues.find`team = ${team.uuid} and number = ${number}`)
  const [editing, setEditing] = useState(false)
  const { run, error } = useAction()
  const [, navigate] = useLocation()
  const issue = query.data?.[0]
  if (!issue) return <Placeholder of={query} empty="This issue does not exist." />

  const stopEditing = () => setEditing(false)
  const remove = () => {
    if (!confirm('Delete this issue with its comments and attachments?')) return
    run(issues.delete(issue).then(() => navigate('/')))
  }

  return (
    <div className="stack narrow">
      <Alert error={error ?? query.error} />
      <section className="panel stack">
        <small>
          #{number} opened by {nameOf(issue.author)} on {formatDay(issue.created)}
        </small>
        {editing ? (
          <IssueForm
            issue={issue}
            save={(changes) => query.update(issue, changes).then(stopEditing)}
            cancel={stopEditing}
          />
        ) : (
          <>
            <h2 className="title">{issue.title}</h2>
            {issue.description && <p className="text">{issue.description}</p>}
            <div className="row wrap">
              <Select
                aria-label="Status"
                options={statuses}
                value={issue.status}
                disabled={!canEdit}
                onChange={({ target }) =>
                  run(query.update(issue, { status: target.value as Status }))
                }
              />
              <Tags issue={issue} />
              <span className="row grow">
                <Avatar user={issue.assignee} />
                {issue.assignee ? nameOf(issue.assignee) : 'Unassigned'}
              </span>
              {canEdit && <button onClick={() => setEditing(true)}>Edit</button>}
              {isAdmin && <button onClick={remove}>Delete issue</button>}
            </div>
          </>
        )}
      </section>
      <Attachments issue={issue.uuid} />
      <Comments issue={issue.uuid} />
    </div>
  )
}

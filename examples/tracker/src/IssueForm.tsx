import { useState } from 'react'
import { useLocation } from 'wouter'
import { useTeam } from './hooks'
import { issues, priorities, type Issue } from './trellis'
import { Field, Form, Select } from './ui'

export function NewIssue() {
  const { team } = useTeam()
  const [, navigate] = useLocation()
  const blank: Issue = { team: team.uuid, title: '', status: 'open', priority: 'medium' }
  async function create(changes: Partial<Issue>) {
    const issue = await issues.create({ ...blank, ...changes })
    navigate(`/issues/${issue.number}`, { replace: true })
  }
  return (
    <section className="panel stack narrow">
      <h2>New issue</h2>
      <IssueForm issue={blank} save={create} cancel={() => navigate('/')} />
    </section>
  )
}

/** Edits an issue. It saves only the changed fields, to keep concurrent edits of the others. */
export function IssueForm(props: {
  issue: Issue
  save(changes: Partial<Issue>): Promise<unknown>
  cancel(): void
}) {
  const { members, nameOf } = useTeam()
  const [initial] = useState(props.issue)
  const assignees: Record<string, string> = { '': 'Unassigned' }
  for (const user of [...members.map(({ uuid }) => uuid), initial.assignee]) {
    if (user) assignees[user] = nameOf(user)
  }
  function save(fields: Record<string, string>) {
    const changed = Object.entries(fields).filter(
      ([name, value]) => value !== (initial[name as keyof Issue] ?? ''),
    )
    return props.save(Object.fromEntries(changed))
  }
  return (
    <Form save={save}>
      <Field
        label="Title"
        name="title"
        defaultValue={initial.title}
        maxLength={200}
        required
        autoFocus
      />
      <label>
        Description <textarea name="description" rows={5} defaultValue={initial.description} />
      </label>
      <div className="columns">
        <label>
          Assignee <Select name="assignee" options={assignees} defaultValue={initial.assignee} />
        </label>
        <label>
          Priority <Select name="priority" options={priorities} defaultValue={initial.priority} />
        </label>
        <Field label="Due date" name="due" type="date" defaultValue={initial.due} />
      </div>
      <div className="row">
        <button className="primary">Save issue</button>
        <button type="button" onClick={props.cancel}>
          Cancel
        </button>
      </div>
    </Form>
  )
}

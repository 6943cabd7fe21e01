import { ql } from '@trellisdb/client'
import { usePagedQuery } from '@trellisdb/client/react'
import { useState } from 'react'
import { Link } from 'wouter'
import { useDebounced, useTeam } from './hooks'
import { issues, statuses } from './trellis'
import { Avatar, Placeholder, Select, StatusLabel, Tags } from './ui'

/** All issues, in numbered pages, with search as you type. */
export function IssueList() {
  const { team } = useTeam()
  const [input, setInput] = useState('')
  const [status, setStatus] = useState('')
  const words = useDebounced(input.trim())
  const filter = status ? ql`team = ${team.uuid} and status = ${status}` : ql`team = ${team.uuid}`
  const match = /^#\d{1,9}$/.test(words)
    ? ql`number = ${Number(words.slice(1))}`
    : ql`search(${words}, title, description)`
  const query = issues.find(words ? ql`${filter} and ${match}` : ql`${filter} order by number desc`)
  const list = usePagedQuery(query, { pageSize: 10, total: true })

  return (
    <>
      <div className="row">
        <input
          type="search"
          className="grow"
          aria-label="Search"
          placeholder="Search by text or #number"
          value={input}
          onChange={(event) => setInput(event.target.value)}
        />
        <Select
          aria-label="Status"
          options={{ '': 'Any status', ...statuses }}
          value={status}
          onChange={(event) => setStatus(event.target.value)}
        />
      </div>
      <div className="panel list" aria-busy={list.loading}>
        <Placeholder of={list} empty="No issues found." />
        {list.data?.map((issue) => (
          <Link key={issue.uuid} href={`/issues/${issue.number}`} className="row">
            <small className="number">#{issue.number}</small>
            <span className="grow">{issue.title}</span>
            <Tags issue={issue} />
            <StatusLabel status={issue.status} />
            <Avatar user={issue.assignee} />
          </Link>
        ))}
      </div>
      {list.error && <button onClick={list.refresh}>Retry</button>}
      {!!list.total && (
        <div className="row">
          <small className="grow">
            Page {list.page} of {list.pageCount} · {list.total} in total
          </small>
          <button disabled={!list.hasPrevious} onClick={() => list.setPage(list.page - 1)}>
            Previous
          </button>
          <button disabled={!list.hasNext} onClick={() => list.setPage(list.page + 1)}>
            Next
          </button>
        </div>
      )}
    </>
  )
}

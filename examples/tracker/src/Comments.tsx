import { useLiveQuery } from '@trellisdb/client/react'
import { useAction, useTeam } from './hooks'
import { app, comments } from './trellis'
import { Alert, Avatar, Form, Placeholder, formatDay } from './ui'

/** The discussion of an issue. Every role can comment. */
export function Comments({ issue }: { issue: string }) {
  const { team, isAdmin, nameOf } = useTeam()
  const thread = useLiveQuery(comments.find`issue = ${issue} order by created`)
  const { run, error } = useAction()
  const author = app.user?.uuid

  return (
    <section className="panel stack">
      <h2>Comments</h2>
      <Placeholder of={thread} empty="No comments yet." />
      {thread.data?.map((comment) => (
        <article key={comment.uuid} className="comment">
          <div className="row">
            <Avatar user={comment.author} />
            <b>{nameOf(comment.author)}</b>
            <small className="grow">{formatDay(comment.created)}</small>
            {(isAdmin || comment.author === author) && (
              <button
                className="link"
                onClick={() => confirm('Delete this comment?') && run(thread.remove(comment))}
              >
                Delete
              </button>
            )}
          </div>
          <p className="text">{comment.text}</p>
        </article>
      ))}
      <Alert error={error} />
      <Form
        save={({ text }) =>
          thread.create({ team: team.uuid, issue, text }, { preview: { author } })
        }
      >
        <textarea name="text" aria-label="Comment" placeholder="Write a comment" required />
        <div>
          <button className="primary">Comment</button>
        </div>
      </Form>
    </section>
  )
}

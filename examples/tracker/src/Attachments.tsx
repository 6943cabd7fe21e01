import type { Entity } from '@trellisdb/client'
import { useFileUrl, useLiveQuery } from '@trellisdb/client/react'
import { FileText, Paperclip } from 'lucide-react'
import { useAction, useTeam } from './hooks'
import { attachments } from './trellis'
import { Alert, Placeholder } from './ui'

/** The files of an issue. Each file belongs to an entity, whose rules protect it. */
export function Attachments({ issue }: { issue: string }) {
  const { team, canEdit } = useTeam()
  const files = useLiveQuery(attachments.find`issue = ${issue} order by created`)
  const { run, error, busy } = useAction()
  const attach = (file: File) => attachments.createWithFile({ team: team.uuid, issue }, file)

  return (
    <section className="panel stack">
      <div className="row spread">
        <h2>Attachments</h2>
        {canEdit && (
          <label className="button">
            <Paperclip /> {busy ? 'Uploading…' : 'Attach files'}
            <input
              type="file"
              multiple
              onChange={({ target }) => {
                for (const file of target.files ?? []) run(attach(file))
                target.value = ''
              }}
            />
          </label>
        )}
      </div>
      <Alert error={error} />
      <Placeholder of={files} empty="No attachments yet." />
      <div className="files">
        {files.data?.map((file) => (
          <div key={file.uuid}>
            <Preview attachment={file} />
            {canEdit && (
              <button
                className="link"
                onClick={() => confirm('Delete this file?') && run(files.remove(file))}
              >
                Delete
              </button>
            )}
          </div>
        ))}
      </div>
    </section>
  )
}

/** A download link, with a thumbnail if the file is an image. */
function Preview({ attachment }: { attachment: Entity<object> }) {
  const file = attachment['file-metadata']
  const isImage = /^image\/(png|jpeg|gif|webp)$/.test(file?.['content-type'] ?? '')
  const thumbnail = useFileUrl(attachments, isImage && attachment, { thumb: '320x200' })
  const original = useFileUrl(attachments, attachment, { download: true })
  return (
    <a href={original.url}>
      <span className="thumbnail">
        {thumbnail.url ? <img src={thumbnail.url} alt="" /> : <FileText />}
      </span>
      {file?.filename}
      <Alert error={original.error} />
    </a>
  )
}

import { after, before, mutation, Rejection, type Definition } from 'trellis'

const emailsPerUserPerHour = 20

/** Emails the author and the assignee of an issue when it is closed. */
export const emailOnClose = after('issues', async (ctx, { entity: issue, former }) => {
  if (issue?.status !== 'closed' || !former || former.status === 'closed') return
  const users = ctx.collection('users')
  const recipients = []
  for (const id of new Set([issue.author, issue.assignee])) {
    const user = id && (await users.get(id))
    if (!user?.confirmed) continue
    // Rules do not restrict functions, so check that the user is still in the team.
    const teams = await users.connected(user, 'groups').all()
    if (teams.some((team) => team.uuid === issue.team)) recipients.push(user.email)
  }
  // All teams share the server's email limit, so limit the emails that one user can cause.
  if (ctx.user) {
    const closer = await users.get(ctx.user.uuid)
    const hour = new Date().toISOString().slice(0, 13)
    const usage = closer?.emailUsage as { hour: string; count: number } | undefined
    const used = usage?.hour === hour ? usage.count : 0
    const count = used + recipients.length
    if (!closer || count > emailsPerUserPerHour) throw new Rejection('email_limit_exceeded')
    await users.update(closer, { emailUsage: { hour, count } })
  }
  for (const to of recipients) {
    await ctx.sendEmail({
      to,
      subject: `Issue #${issue.number} was closed`,
      text: `"${issue.title}" was closed. You are its author or assignee.`,
    })
  }
})

/** Flags the unfinished issues whose due date has passed, every night at 03:00 UTC. */
export const flagOverdue: Definition<'mutation'> = mutation({ cron: '0 3 * * *' }, async (ctx) => {
  const issues = ctx.collection('issues')
  const today = new Date().toISOString().slice(0, 10)
  const query = issues.find`due < ${today} and not status = 'closed' and not overdue = true`
  const page = await query.take(20)
  for (const issue of page) await issues.update(issue, { overdue: true })
  if (page.length === 20) await ctx.schedule(flagOverdue, {})
})

/** Clears the flag when an issue is closed or rescheduled. */
export const clearOverdue = before('issues', ({ entity: issue, former }) => {
  if (issue?.overdue && (issue.status === 'closed' || issue.due !== former?.due)) {
    return { ...issue, overdue: false }
  }
})

import { useLiveQuery } from '@trellisdb/client/react'
import { ChartColumn, ChevronsUpDown, List, Plus, SquareKanban, Users } from 'lucide-react'
import { Link, Route, Switch, useLocation } from 'wouter'
import { Board } from './Board'
import { Dashboard } from './Dashboard'
import { NewIssue } from './IssueForm'
import { IssueList } from './IssueList'
import { IssuePage } from './IssuePage'
import { Members } from './Members'
import { SignOut } from './SignIn'
import { TeamContext } from './hooks'
import { app } from './trellis'
import { Alert, Avatar, Logo, Placeholder } from './ui'

const pages = [
  { path: '/', title: 'Board', Icon: SquareKanban, Page: Board },
  { path: '/issues', title: 'Issues', Icon: List, Page: IssueList },
  { path: '/dashboard', title: 'Dashboard', Icon: ChartColumn, Page: Dashboard },
  { path: '/members', title: 'Members', Icon: Users, Page: Members },
]

/** The navigation and the pages of one team. */
export function Workspace({ id }: { id: string }) {
  const [location] = useLocation()
  const teams = useLiveQuery(app.teams.query())
  const team = teams.data?.find(({ uuid }) => uuid === id)
  const { data: members, error } = useLiveQuery(app.teams.membersQuery(id))
  if (!team || !members) {
    return (
      <main className="centered stack">
        <Placeholder
          of={{ data: members, error: teams.error ?? error }}
          empty="You are not a member of this team."
        />
        <Link href="~/teams" className="button">
          Your teams
        </Link>
      </main>
    )
  }
  const isAdmin = team.metadata.role === 'admin'
  const canEdit = team.metadata.role !== 'viewer'
  const nameOf = (user?: string) =>
    String(members.find(({ uuid }) => uuid === user)?.name ?? 'Another user')

  return (
    <TeamContext value={{ team, members, isAdmin, canEdit, nameOf }}>
      <div className="workspace">
        <aside>
          <Logo />
          <Link href="~/teams" className="button spread" title="Switch team">
            {team.name} <ChevronsUpDown />
          </Link>
          <nav>
            {pages.map(({ path, title, Icon }) => (
              <Link key={path} href={path} aria-current={path === location && 'page'}>
                <Icon /> {title}
              </Link>
            ))}
          </nav>
          <div className="row">
            <Avatar user={app.user?.uuid} />
            <SignOut />
          </div>
        </aside>
        <main className="stack">
          <header className="row">
            <h1 className="grow">
              {pages.find(({ path }) => path === location)?.title ?? 'Issues'}
            </h1>
            <div className="avatars">
              {members.slice(0, 5).map(({ uuid }) => (
                <Avatar key={uuid} user={uuid} />
              ))}
            </div>
            {canEdit && (
              <Link href="/new" className="button primary">
                <Plus /> New issue
              </Link>
            )}
          </header>
          <Alert error={error} />
          <Switch>
            {pages.map(({ path, Page }) => (
              <Route key={path} path={path} component={Page} />
            ))}
            <Route path="/new" component={NewIssue} />
            <Route path="/issues/:number">
              {({ number }) => <IssuePage key={number} number={parseInt(number) || 0} />}
            </Route>
            <Route>
              <p className="empty">This page does not exist.</p>
            </Route>
          </Switch>
        </main>
      </div>
    </TeamContext>
  )
}

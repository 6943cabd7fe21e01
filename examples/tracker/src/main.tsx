import { useUser } from '@trellisdb/client/react'
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { Route, Switch } from 'wouter'
import { storeInvitation } from './Invitation'
import { SignIn } from './SignIn'
import { Teams } from './Teams'
import { Workspace } from './Workspace'
import { app } from './trellis'
import './style.css'

function Tracker() {
  const { user } = useUser(app)
  if (!user) return <SignIn />
  return (
    <Switch key={user.uuid}>
      <Route path="/teams/:id" nest>
        {({ id }) => <Workspace key={id} id={id} />}
      </Route>
      <Route component={Teams} />
    </Switch>
  )
}

storeInvitation()
createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <Tracker />
  </StrictMode>,
)

import { DuplicateError, NotActivatedError, SignInError } from '@trellisdb/client'
import { useState } from 'react'
import { describeInvitation, storedInvitation } from './Invitation'
import { app } from './trellis'
import { Field, Form, Logo } from './ui'

const modes = ['Sign in', 'Create account', 'Reset password'] as const

/** Sign-in, sign-up and password reset. Trellis serves the pages that the emails link to. */
export function SignIn() {
  const [mode, setMode] = useState<(typeof modes)[number]>('Sign in')
  const invitation = storedInvitation()
  const [notice, setNotice] = useState(
    invitation && `${describeInvitation(invitation)}. To join, sign in or create an account.`,
  )

  async function submit({ name, email, password }: Record<string, string>) {
    setNotice('')
    try {
      if (mode === 'Sign in') return await app.signIn(email, password)
      if (mode === 'Create account') await app.signUp({ name, email, password })
      else await app.requestPasswordReset(email)
      setNotice(`Check your inbox at ${email} for a link to continue.`)
      setMode('Sign in')
    } catch (error) {
      if (error instanceof NotActivatedError) {
        await app.resendVerificationEmail(email)
        throw new Error('Verify your email address first. The link is in your inbox.')
      }
      if (error instanceof SignInError) throw new Error('Incorrect email or password.')
      if (error instanceof DuplicateError) throw new Error('This address already has an account.')
      throw error
    }
  }

  return (
    <main className="centered panel stack">
      <Logo />
      <h1>{mode}</h1>
      {notice && <p role="status">{notice}</p>}
      <Form key={mode} save={submit}>
        {mode === 'Create account' && <Field label="Name" name="name" required />}
        <Field
          label="Email"
          name="email"
          inputMode="email"
          autoCapitalize="none"
          autoComplete="username"
          required
        />
        {mode !== 'Reset password' && (
          <Field
            label="Password"
            name="password"
            type="password"
            autoComplete={mode === 'Sign in' ? 'current-password' : 'new-password'}
            required
          />
        )}
        <button className="primary">{mode}</button>
      </Form>
      <div className="row spread">
        {modes
          .filter((other) => other !== mode)
          .map((other) => (
            <button key={other} className="link" onClick={() => setMode(other)}>
              {other}
            </button>
          ))}
      </div>
    </main>
  )
}

export function SignOut() {
  return (
    <button className="link" onClick={() => app.signOut().catch(console.error)}>
      Sign out
    </button>
  )
}

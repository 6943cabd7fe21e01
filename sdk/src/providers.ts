import type { App } from './app.js'
import type { Redirect } from './client.js'
import type { TrellisError } from './errors.js'
import { readRedirect, startRedirect } from './redirect.js'
import { encodeId, encodeProof, sendToAccount, type Reauthentication } from './security.js'

/** A token from an identity provider. The property depends on the provider's type. */
export type ProviderToken =
  | {
      id_token: string
      /** Apple's code, with which the server revokes the authorization of a deleted user. */
      authorization_code?: string
    }
  | { github_access_token: string }
  | { fb_access_token: string }
  | { fq_access_token: string }
  | { ping_access_token: string }

/** An account at an identity provider with which the user can sign in. */
export interface LinkedProvider {
  readonly id: string
  /** The provider's name in the application, such as `google`. */
  readonly provider: string
  readonly issuer?: string
  /** The user's ID at the provider. */
  readonly subject: string
  readonly email?: string
  /** The time of linking, in milliseconds since the Unix epoch. */
  readonly created?: number
}

/**
 * Lists, links and unlinks the signed-in user's identity providers. Linking one turns an anonymous
 * user into a full account.
 */
export class Providers {
  /** @internal */
  constructor(private readonly app: App<any, any>) {}

  async all(): Promise<LinkedProvider[]> {
    return (await sendToAccount(this.app, 'GET', '_providers')).data
  }

  /**
   * Links the account that an ID token or access token of the provider belongs to. Throws a
   * `DuplicateError` if another user has linked that account.
   */
  link(provider: string, token: string, proof: Reauthentication = {}): Promise<LinkedProvider> {
    return this.add({ provider, token }, proof)
  }

  /** Redirects the browser to the provider. Call `finishLink` on the page that it returns to. */
  async linkWithRedirect(redirect: Redirect & { provider: string }): Promise<void> {
    await startRedirect(this.app.url, await this.storageKey(), redirect, { link: 'true' })
  }

  /**
   * Completes `linkWithRedirect` if the browser has just returned from the provider, and otherwise
   * returns `undefined`. If it fails because `proof` is missing or wrong, you can call it again.
   */
  async finishLink(proof: Reauthentication = {}): Promise<LinkedProvider | undefined> {
    const result = readRedirect(await this.storageKey(), 'link_code')
    if (!result) return undefined
    try {
      const linked = await this.add(
        { link_code: result.code, code_verifier: result.verifier },
        proof,
      )
      result.clear()
      return linked
    } catch (error) {
      if ((error as TrellisError).code === 'invalid_grant') result.clear()
      throw error
    }
  }

  /** Unlinks a provider, unless it is the user's last way to sign in. */
  async unlink(provider: string | LinkedProvider, proof: Reauthentication = {}): Promise<void> {
    await sendToAccount(
      this.app,
      'DELETE',
      '_providers?id=' + encodeId(provider),
      encodeProof(proof),
    )
  }

  private async add(identity: object, proof: Reauthentication): Promise<LinkedProvider> {
    await this.app.ready
    const uuid = this.app.user?.uuid
    const body = { ...identity, ...encodeProof(proof) }
    const { data } = await sendToAccount(this.app, 'POST', '_providers', body)
    await this.app.session.upgrade({ uuid })
    return data
  }

  /** The key includes the user's UUID, so that another user cannot finish the link. */
  private async storageKey(): Promise<string> {
    await this.app.ready
    return `${this.app.session.key}:link:${this.app.user?.uuid}`
  }
}

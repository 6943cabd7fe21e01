import type { App } from './app.js'
import {
  Query,
  encodeSegment,
  idToString,
  type Changes,
  type Entity,
  type Id,
} from './collection.js'
import type { RequestOptions } from './transport.js'
import { parameterOf } from './url.js'
import { entityBody, strict } from './json.js'

/** The properties of a team. */
export interface TeamProperties {
  /** The display name. It is not unique and does not identify the team. */
  name: string
  [property: string]: any
}

/** A team. `metadata.role` is the caller's role, which is absent if the caller is not a member. */
export type Team = Entity<TeamProperties> & { readonly metadata: { readonly role?: string } }

/** A team member: the user's public properties, with the user's role in `metadata.role`. */
export interface Member {
  readonly uuid: string
  readonly type: string
  readonly metadata: { readonly role: string; readonly [name: string]: unknown }
  [property: string]: any
}

/** An open invitation to join a team. */
export interface Invitation {
  readonly uuid: string
  readonly type: 'invitation'
  /** The UUID of the team. */
  readonly team: string
  /** The name of the team. Only `Invitations.all` returns this property. */
  readonly teamName?: string
  readonly email: string
  readonly role: string
  /** The creation time in milliseconds since the Unix epoch. `expires` uses the same unit. */
  readonly created: number
  readonly expires: number
}

/** A list of teams, members or invitations, for `live` or the React hook `useLiveQuery`. */
export class TeamQuery<Row extends object> {
  /** @internal */
  constructor(
    /** @internal */
    readonly app: App,
    /** @internal */
    readonly path: string,
  ) {}

  /** Like `Query.live`. The list is empty while the signed-in user may not read it. */
  live(callback: (rows: Row[]) => void, onError?: (error: Error) => void): () => void {
    return this.app.feed.addList(this.path, callback, onError)
  }
}

/**
 * The teams of an application that has the `teams` setting. Identify a team, a member or an
 * invitation by its UUID or by the object itself; names are not accepted.
 *
 * Methods throw a `NotFoundError` if the caller is not a member of the team, and a
 * `NotAllowedError` if they require a team admin and the caller has another role.
 */
export class Teams {
  /** @internal */
  constructor(private readonly app: App) {}

  /** Creates a team with the signed-in user as its admin. */
  async create(properties: TeamProperties, options?: RequestOptions): Promise<Team> {
    const message = { ...options, query: strict, body: entityBody(properties) }
    return (await this.app.send('POST', '/_teams', message)).entities[0]
  }

  /** Returns all teams of the signed-in user. */
  all(options?: RequestOptions): Promise<Team[]> {
    return listAll(this.app, '/_teams', options)
  }

  /** Returns a live query for the teams of the signed-in user. */
  query(): TeamQuery<Team> {
    return new TeamQuery(this.app, '/_teams')
  }

  /** Returns a live query for the members of a team. */
  membersQuery(team: Id): TeamQuery<Member> {
    return new TeamQuery(this.app, teamPath(team) + '/members')
  }

  /** Returns a live query for the open invitations of a team, which only team admins can read. */
  invitationsQuery(team: Id): TeamQuery<Invitation> {
    return new TeamQuery(this.app, teamPath(team) + '/invitations')
  }

  /** Returns a team, or `undefined` if it does not exist or the caller is not a member. */
  get(team: Id, options?: RequestOptions): Promise<Team | undefined> {
    return this.app.collection<Team>('_teams').get(team, options)
  }

  /** Updates the given properties and leaves the others unchanged. Requires a team admin. */
  async update(
    team: Id,
    changes: Changes<TeamProperties>,
    options?: RequestOptions,
  ): Promise<Team> {
    const message = { ...options, query: strict, body: entityBody(changes, team) }
    return (await this.app.send('PUT', teamPath(team), message)).entities[0]
  }

  /** Deletes a team and its invitations. Requires a team admin. */
  async delete(team: Id, options?: RequestOptions): Promise<void> {
    await this.app.send('DELETE', teamPath(team), options)
  }

  /** Removes the signed-in user from a team. Throws a `ConflictError` for the last team admin. */
  leave(team: Id, options?: RequestOptions): Promise<void> {
    return this.remove(team, 'me', options)
  }

  /**
   * Sends an invitation by email, replacing any earlier invitation for the same team and address.
   * `role` defaults to `member`. Requires a team admin.
   */
  async invite(
    team: Id,
    email: string,
    role?: string,
    options?: RequestOptions,
  ): Promise<Invitation> {
    const path = teamPath(team) + '/invitations'
    return (await this.app.request('POST', path, { email, role }, options)).entities[0]
  }

  /** Returns all open invitations of a team. Requires a team admin. */
  async invitations(team: Id, options?: RequestOptions): Promise<Invitation[]> {
    return listAll(this.app, teamPath(team) + '/invitations', options)
  }

  /** Revokes an invitation. Requires a team admin. */
  async revoke(team: Id, invitation: Id, options?: RequestOptions): Promise<void> {
    await this.app.send('DELETE', `${teamPath(team)}/invitations/${idSegment(invitation)}`, options)
  }

  /** Returns all members of a team. */
  async members(team: Id, options?: RequestOptions): Promise<Member[]> {
    return listAll(this.app, teamPath(team) + '/members', options)
  }

  /**
   * Changes a member's role and returns the member. Requires a team admin. Throws a `ConflictError`
   * if the change would demote the last team admin.
   */
  async setRole(team: Id, member: Id, role: string, options?: RequestOptions): Promise<Member> {
    return (await this.app.request('PUT', memberPath(team, member), { role }, options)).entities[0]
  }

  /** Removes a member. Requires a team admin. Throws a `ConflictError` for the last team admin. */
  async remove(team: Id, member: Id, options?: RequestOptions): Promise<void> {
    await this.app.send('DELETE', memberPath(team, member), options)
  }
}

/**
 * The team invitations that were sent to the signed-in user's email address.
 *
 * `accept` and `decline` take an element of `all()` or the link from the invitation email, whose
 * fragment has the parameters `invitation` and `token`. They throw a `TypeError` if a link lacks
 * them, and a `NotFoundError` if the invitation is invalid for the caller for any reason.
 */
export class Invitations {
  /** @internal */
  constructor(private readonly app: App) {}

  /**
   * Returns the names in an invitation link, without sending a request. Use them only for display,
   * because anyone can edit a link. A name is undefined if users cannot see it.
   */
  describe(link: string): { teamName?: string; inviterName?: string } {
    try {
      return {
        teamName: parameterOf(link, 'teamName'),
        inviterName: parameterOf(link, 'inviterName'),
      }
    } catch {
      return {} // The link was truncated within an escape sequence.
    }
  }

  /**
   * Returns all open invitations. The user must have proven their email address, for example with a
   * password reset. The confirmation link after sign-up is not sufficient.
   */
  all(options?: RequestOptions): Promise<Invitation[]> {
    return listAll(this.app, '/_invitations', options)
  }

  /** Accepts an invitation and returns the team. */
  async accept(
    invitation: string | { readonly uuid: string },
    options?: RequestOptions,
  ): Promise<Team> {
    return (await this.respond('POST', invitation, options)).entities[0]
  }

  /** Declines an invitation, which deletes it. */
  async decline(
    invitation: string | { readonly uuid: string },
    options?: RequestOptions,
  ): Promise<void> {
    await this.respond('DELETE', invitation, options)
  }

  private respond(method: string, invitation: Id, options?: RequestOptions): Promise<any> {
    const { uuid, token } =
      typeof invitation === 'string'
        ? parseInvitationLink(invitation)
        : { uuid: invitation.uuid, token: undefined }
    return this.app.request(method, '/_invitations/' + encodeSegment(uuid), { token }, options)
  }
}

/** Returns the invitation's UUID and token from the fragment of an invitation link. */
function parseInvitationLink(link: string): { uuid: string; token: string } {
  const fragment = '#' + link.split('#').slice(1).pop()
  const uuid = parameterOf(fragment, 'invitation')
  const token = parameterOf(fragment, 'token')
  // The message omits the link because the link may contain a token.
  if (!uuid || !token)
    throw new TypeError(
      'Invalid invitation link: must have the fragment #invitation={uuid}&token={token}',
    )
  return { uuid, token }
}

/** Fetches every page of the list at `path`. */
function listAll<T extends object>(app: App, path: string, options?: RequestOptions): Promise<T[]> {
  return new Query<T>(app, path).all(options)
}

function idSegment(id: Id): string {
  return encodeSegment(idToString(id))
}

function teamPath(team: Id): string {
  return '/_teams/' + idSegment(team)
}

function memberPath(team: Id, member: Id): string {
  return `${teamPath(team)}/members/${idSegment(member)}`
}

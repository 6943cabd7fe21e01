version: 1
access: owner

environments:
  local: { app: tracker }
site:
  dir: dist
  build: npm run build

auth:
  requireEmailConfirmation: true
branding:
  displayName: Tracker
  returnUrl: ${env:APP_URL}
teams:
  roles: [admin, member, viewer]
  invitationUrl: ${env:APP_URL}/join

collections:
  users:
    public: [name]
    hidden: [emailUsage]

  issues:
    rules:
      read: team = ${groups}
      create: team = ${groups:admin,member}
      update: team = ${groups:admin,member}
      delete: team = ${groups:admin}
    references:
      team: { collection: groups, onDelete: cascade }
      author: { collection: users, onDelete: clear }
      assignee: { collection: users, onDelete: clear, memberOf: team }
    stamp: { author: '${user}' }
    sequences: { number: { per: team } }
    immutable: [team]
    readOnly: [overdue]
    defaults: { status: open, priority: medium }
    search: [title, description]
    indexes:
      - [team, number desc]
    schema:
      type: object
      required: [team, title, status, priority]
      # This limits the size of an issue, so that one team cannot make flagOverdue fail for all.
      additionalProperties: false
      properties:
        team: { type: string }
        assignee: { type: string }
        overdue: { type: boolean }
        title: { type: string, maxLength: 200 }
        description: { type: string, maxLength: 10000 }
        status: { enum: [open, started, review, closed] }
        priority: { enum: [low, medium, high] }
        due: { type: string, format: date }

  comments:
    rules:
      read: readable(issue)
      create: readable(issue)
      update: 'false'
      delete: author = ${user} or team = ${groups:admin}
    references:
      team: { collection: groups, onDelete: cascade }
      issue: { collection: issues, onDelete: cascade, match: [team] }
      author: { collection: users, onDelete: clear }
    stamp: { author: '${user}' }
    immutable: [team, issue]
    schema:
      type: object
      required: [team, issue, text]
      additionalProperties: false
      properties:
        team: { type: string }
        issue: { type: string }
        text: { type: string, maxLength: 10000 }

  attachments:
    rules:
      read: readable(issue)
      create: updatable(issue)
      update: updatable(issue)
      delete: updatable(issue)
    references:
      team: { collection: groups, onDelete: cascade }
      issue: { collection: issues, onDelete: cascade, match: [team] }
    immutable: [team, issue]
    thumbnails: [320x200]
    schema:
      type: object
      required: [team, issue]
      additionalProperties: false
      properties:
        team: { type: string }
        issue: { type: string }

version: 1
access: owner

environments:
  local: { app: chat }
site:
  dir: public

collections:
  users:
    public: [username]

  rooms:
    rules:
      read: owner = ${user} or uuid in (select room from memberships where member = ${user})
      create: owner = ${user}
      update: owner = ${user}
      delete: owner = ${user}
    stamp: { owner: '${user}' }
    references:
      owner: { collection: users, onDelete: cascade }
    schema:
      required: [title]
      additionalProperties: false
      properties:
        title: { type: string, maxLength: 60 }

  memberships:
    rules:
      read: readable(room)
      create: >-
        updatable(room) and lastRead = 0
        and member not in (select blocker from blocks where blocked = ${user})
      update: member = ${user}
      delete: member = ${user} or updatable(room)
    references:
      room: { collection: rooms, onDelete: cascade }
      member: { collection: users, onDelete: cascade }
    unique: [[room, member]]
    immutable: [room, member]
    defaults: { lastRead: 0 }
    schema:
      required: [room, member, lastRead]
      additionalProperties: false
      properties:
        room: { type: string }
        member: { type: string }
        lastRead: { type: integer, description: The number of the last message that was read. }

  messages:
    rules:
      read: >-
        readable(room)
        and author not in (select blocked from blocks where blocker = ${user})
      create: readable(room)
      update: 'false'
      delete: 'false'
    stamp: { author: '${user}' }
    sequences: { number: { per: room } }
    references:
      room: { collection: rooms, onDelete: cascade }
      author: { collection: users, onDelete: cascade }
    immutable: [room]
    indexes:
      - [room, number desc]
    schema:
      required: [room, text]
      additionalProperties: false
      properties:
        room: { type: string }
        text: { type: string, maxLength: 2000 }

  blocks:
    rules:
      read: blocker = ${user}
      create: blocker = ${user}
      update: 'false'
      delete: blocker = ${user}
    stamp: { blocker: '${user}' }
    references:
      blocker: { collection: users, onDelete: cascade }
      blocked: { collection: users, onDelete: cascade }
    unique: [[blocker, blocked]]
    schema:
      required: [blocked]
      additionalProperties: false
      properties:
        blocked: { type: string }

# The settings of your application. "trellis dev" applies them whenever you save this file.
version: 1
access: owner # Users can access only their own entities, unless a rule allows more.

# Users cannot create collections, so list each one here.
collections:
  notes:
    stamp: { owner: '${user}' }
    rules:
      read: owner = ${user}
      create: owner = ${user}
      update: owner = ${user}
      delete: owner = ${user}
    schema:
      type: object
      required: [text]
      properties:
        text: { type: string, minLength: 1, maxLength: 1000 }

site:
  dir: public

# "trellis deploy --env production" deploys the project to this application.
# environments:
#   production: { url: 'https://api.example.org', org: acme, app: notes }

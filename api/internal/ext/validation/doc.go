// Package validation validates entities against the JSON Schemas that collections declare.
//
// [Proposer] validates every entity that a command writes. The state machine stores an entity only
// if the command includes a validation result for that exact content. Otherwise, the state machine
// returns the content, and the Proposer validates it and retries. Every written entity therefore
// conforms to the schema in effect when its command is applied.
//
// The third-party jsonschema library compiles schemas and checks some formats. This package
// evaluates the schemas itself, because evaluation must stop at the first error, account for work
// before performing it, and yield the CPU. [Validator] shares CPU and memory fairly between
// clients. See docs/design/resources.md#schema-validation.
//
// Built-in types other than users and groups cannot have a schema, because the server also modifies
// their entities. The server's writes to accounts bypass the schema; see package revision.
package validation

// Package connections serves the part of a data path that follows an entity, such as likes/books in
// /users/ann/likes/books.
//
// That part of the path is parsed into a sequence of steps. Each step refers to one of the
// following:
//   - a dictionary (permissions or role names)
//   - a membership or list declared by the entity's [entities.Kind]
//   - connections with a client-defined verb
//
// Memberships are stored as connections with reserved verbs, so the same code lists and queries
// both. Lists, such as feeds, have their own storage keys and ordering.
//
// Package entities first checks the permission for the whole path. This package adds checks for the
// entities selected by each step, because access to a connection does not imply access to its
// target.
package connections

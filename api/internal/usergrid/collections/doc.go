// Package collections serves requests that operate on a collection as a whole: settings,
// reindexing, clearing, listing indexed properties and dry runs of row-level rules. It also serves
// an application's root path, which lists the collections, and provides the OpenAPI description of
// the data API.
//
// Package entities checks the permission for the request path before it calls a handler in this
// package. Most handlers also require administrator access.
package collections

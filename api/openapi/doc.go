// Package openapi generates OpenAPI 3.1 documents for the API.
//
// A document is built from the Go types that each package declares for its routes. The document
// for an application also includes its collections and the properties of their entities. The
// package does not access stored data; callers supply the collections.
package openapi

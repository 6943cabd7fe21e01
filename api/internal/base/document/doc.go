// Package document converts a request body to its stored form: compact JSON without system
// properties, with values converted to their declared types and geo points in canonical form.
//
// The conversion happens once, before the command is proposed to Raft. Collection-specific code can
// read and modify the properties of a [Document] before it is rendered. The package does not access
// stored data.
package document

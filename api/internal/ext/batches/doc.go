// Package batches serves POST /{org}/{app}/_batch, which applies several operations atomically as a
// single Raft log entry.
//
// This package only parses the request body and writes the response. The command for each operation
// is built by the entities package, exactly as for a standalone request. Checks that depend on
// stored entities are performed by the state machine.
package batches

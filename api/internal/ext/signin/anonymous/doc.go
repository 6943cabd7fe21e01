// Package anonymous creates, upgrades and expires anonymous users.
package anonymous

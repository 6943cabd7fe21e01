// Package appusers implements the hooks and commands of the users collection.
package appusers

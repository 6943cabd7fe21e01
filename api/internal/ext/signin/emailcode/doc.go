// Package emailcode implements sign-in with a code that is sent by email.
package emailcode

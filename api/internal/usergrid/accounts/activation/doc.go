// Package activation confirms and approves new accounts and organizations through emailed links.
package activation

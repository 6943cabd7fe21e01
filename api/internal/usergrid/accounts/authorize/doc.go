// Package authorize serves the hosted sign-in page of the OAuth authorization code flow.
package authorize

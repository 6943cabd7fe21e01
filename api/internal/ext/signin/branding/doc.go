// Package branding validates and serves the display name, return URL and email templates of an
// application.
package branding

// Package branding validates and serves the display name, return URL, logo, color and email
// templates of an application.
package branding

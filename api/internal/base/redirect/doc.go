// Package redirect validates OAuth redirect URIs and builds the URL to which a browser is sent
// after sign-in.
//
// A redirect_uri is untrusted, because an attacker can craft a link with any value. [Parse] accepts
// only absolute HTTP, HTTPS and custom-scheme URIs that are in an [Allow] list. It rejects schemes
// that a browser would execute or load locally, so a [Target] is always safe to use in a Location
// header.
//
// The package sends no requests and has no knowledge of tokens or pages.
package redirect

// Package adminusers manages admin users, including the superuser, and their memberships in
// organizations.
package adminusers

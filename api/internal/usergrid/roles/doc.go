// Package roles implements the collections of roles and groups, and the endpoints that list, grant
// and revoke the permissions and roles of users, groups and roles.
//
// Unless they are administrators, callers can grant only permissions that they hold themselves.
// This package enforces that for direct grants. Package connections enforces it for memberships,
// which grant permissions indirectly. Package auth evaluates permissions.
package roles

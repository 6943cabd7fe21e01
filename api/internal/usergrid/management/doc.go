// Package management serves the routes that manage organizations and applications, including their
// secrets, settings and tasks, and the maintenance routes that Usergrid defines under /system.
//
// Organizations, administrators and application records are entities of the management application.
// Each change is a single command. For example, an organization, its owner, its first application,
// the corresponding activity and the outgoing emails are created atomically.
package management

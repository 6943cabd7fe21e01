// Package usergrid groups the packages that implement the Apache Usergrid REST API. They import
// base, but never ext, so they form a complete server without any extension.
//
//   - entities serves the data route: it creates, reads, updates, deletes and queries entities.
//   - collections serves an application's root, and the settings and jobs of a collection.
//   - connections serves the paths that follow an entity, such as /users/ann/likes.
//   - roles implements roles, groups and permissions.
//   - activities implements activities and feeds.
//   - assets stores and serves the files of entities.
//   - counters implements events and counters, including the request counters.
//   - notifications serves devices, notifiers and push notifications. The top-level package push
//     delivers them.
//   - management serves organizations and applications.
//   - accounts implements users, administrators, passwords, tokens and the hosted sign-in page. It
//     also has the checks that every sign-in must pass.
package usergrid

// Package activities serves requests for activities. An activity is a message that a user or group
// posts, and that appears in the feeds of the user's followers or the group's members.
//
// Package entities implements lists of entities in general, and [Kinds] registers activities with
// it. This package defines the format of an activity and determines which feeds receive it.
package activities

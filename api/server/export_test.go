package server

// Notify exposes Server.notify to tests. That method runs one step of the background task that
// sends a push notification.
var Notify = (*Server).notify

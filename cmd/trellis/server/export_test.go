package server

// Notify runs one step of a notification's task.
var Notify = (*Server).notify

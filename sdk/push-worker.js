// @trellisdb/client. Generated from sdk/src. Do not edit.
"use strict";
(() => {
  // src/push-worker.ts
  var scope = self;
  function parse(text) {
    try {
      if (text.startsWith("{")) return JSON.parse(text);
    } catch {
    }
    return { body: text };
  }
  scope.addEventListener("push", (event) => {
    const { title, body, url, data } = parse(event.data?.text() ?? "");
    const options = { body: title ? body : void 0, data: { ...data, ...url && { url } } };
    event.waitUntil(scope.registration.showNotification(title || body || "", options));
  });
  scope.addEventListener("notificationclick", (event) => {
    event.notification.close();
    event.waitUntil(
      scope.clients.openWindow(event.notification.data?.url ?? scope.registration.scope)
    );
  });
})();

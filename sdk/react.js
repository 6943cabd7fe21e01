// @trellisdb/client. Generated from sdk/src. Do not edit.

"use client";

// src/react.ts
import { useCallback, useEffect, useMemo, useState, useSyncExternalStore } from "react";
function useUser(client) {
  return useSession(client);
}
var loadingQueue = {
  loading: true,
  connection: "connecting",
  pending: [],
  rejected: [],
  error: void 0
};
function useQueue(queue, select) {
  return useSyncExternalStore(
    useCallback((onChange) => queue?.subscribe(onChange) ?? (() => {
    }), [queue]),
    () => select(queue?.state ?? loadingQueue),
    () => select(loadingQueue)
  );
}
function useConnection(queue) {
  return useQueue(queue, (state) => state.connection);
}
function usePendingWrites(queue) {
  return useQueue(queue, (state) => state);
}
var loadingSession = /* @__PURE__ */ Symbol();
function useSession(client) {
  const subscribe = useCallback(
    (onChange) => client?.onAuthChange(onChange) ?? (() => {
    }),
    [client]
  );
  const user = useSyncExternalStore(
    subscribe,
    () => client?.session.loaded === false ? loadingSession : client?.user,
    () => loadingSession
  );
  return useMemo(
    () => ({ user: user === loadingSession ? void 0 : user, loading: user === loadingSession }),
    [user]
  );
}
function useSource(input) {
  const query = input || void 0;
  const { user, loading } = useSession(query?.app);
  const { app, path, text, expansions } = query ?? {};
  return useMemo(
    () => query && !loading ? { query } : void 0,
    [app, path, text, expansions, user?.uuid, app?.isAnonymous, loading]
  );
}
function useLiveQuery(input) {
  const source = useSource(input);
  const [state, setState] = useState({});
  useEffect(() => {
    const onError = (error2) => setState((old) => ({
      source,
      error: error2,
      partial: old.partial,
      // Keep the results during an outage, but not after the server has denied access to them.
      results: old.source === source && isOutage(error2) ? old.results : void 0
    }));
    try {
      const query = source && "widen" in source.query ? source.query.widen() : source?.query;
      return query?.live(
        (results2, status) => setState({ source, results: results2, ...status }),
        onError
      );
    } catch (error2) {
      return onError(error2);
    }
  }, [source]);
  const { results, error, stale, partial } = source && state.source === source ? state : {};
  const { data, mutations } = useOptimistic(source, results);
  return {
    data,
    error,
    loading: !!input && !results && !error,
    stale: !!results && !!(stale || error),
    partial: !!results && !!partial,
    ...mutations
  };
}
function useLiveFunction(app, name, args) {
  const live = (callback, onError) => app.live(name, args, (result, status) => callback([result], status), onError);
  const query = { app, path: name, text: JSON.stringify(args), live };
  const { data, error, loading, stale, partial } = useLiveQuery(!!name && query);
  return { data: data?.[0], error, loading, stale, partial };
}
function isOutage(error) {
  return ["UnavailableError", "TooManyRequestsError"].includes(error.name);
}
function usePagedQuery(input, { pageSize = 20, total = false } = {}) {
  const source = useSource(input);
  const list = useMemo(() => ({}), [source, pageSize]);
  const [selected, setSelected] = useState({ list, page: 1 });
  const [version, setVersion] = useState(0);
  const page = selected.list === list ? selected.page : 1;
  const queue = source?.query.app.queue;
  const queueState = useQueue(queue, (state2) => state2);
  const request = useMemo(() => ({}), [list, page, total, version, queue?.finished]);
  const [state, setState] = useState({});
  const setPage = useCallback(
    (page2) => setSelected({ list, page: Math.max(1, Math.floor(page2) || 1) }),
    [list]
  );
  const refresh = useCallback(() => setVersion((version2) => version2 + 1), []);
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const requestedAt2 = queue?.finished ?? ++clock;
    const offset = (page - 1) * pageSize;
    source?.query.widen().page({ limit: pageSize + 1, offset, total, signal }).then(
      (result2) => {
        if (signal.aborted) return;
        if (page > 1 && !result2.entities.length && result2.total !== void 0)
          return setPage(Math.min(page - 1, Math.ceil(result2.total / pageSize)));
        const hasNext = result2.entities.splice(pageSize).length > 0;
        setState({ source, request, result: result2, hasNext, requestedAt: requestedAt2 });
      },
      (error) => signal.aborted || setState({ source, request, error })
    );
    return () => controller.abort();
  }, [request]);
  const current = source && state.source === source ? state : {};
  const { result, requestedAt = 0 } = current;
  const isCurrent = current.request === request;
  const stale = !!result?.stale;
  const overlay = useMemo(
    () => result && !stale ? queue?.overlay(source.query, result.entities, requestedAt) : void 0,
    [result, queueState]
  );
  useEffect(() => {
    if (stale) refresh();
  }, [stale, queueState.pending.length, queueState.connection]);
  const entities = overlay?.rows ?? result?.entities;
  const { data, mutations } = useOptimistic(source, entities, { requestedAt, refresh });
  return {
    data,
    error: isCurrent ? current.error : void 0,
    loading: !!input && !isCurrent,
    stale,
    partial: !!(overlay ?? result)?.partial,
    page,
    setPage,
    hasPrevious: page > 1,
    hasNext: !!current.hasNext,
    total: result?.total,
    pageCount: result?.total === void 0 ? void 0 : Math.max(1, Math.ceil(result.total / pageSize)),
    refresh,
    ...mutations
  };
}
var signRetryDelay = 5e3;
var playbackTtl = 86400;
function useFileUrl(collection, entity, { thumb, download, ttl } = {}) {
  const source = useSource(collection);
  const { uuid, "file-metadata": file } = entity || {};
  const version = file?.["last-modified"];
  const isPlayable = !download && /^(audio|video)\//.test(file?.["content-type"] ?? "");
  if (isPlayable) ttl ?? (ttl = playbackTtl);
  const request = useMemo(() => ({}), [source, uuid, version, file?.etag, thumb, download, ttl]);
  const [state, setState] = useState({});
  useEffect(() => {
    if (!source || !uuid || !version) return;
    let active = true;
    let timer;
    const signAfter = (delay) => {
      clearTimeout(timer);
      timer = setTimeout(sign, delay);
    };
    const sign = () => source.query.signFileUrl(uuid, { thumb, download, ttl }).then(
      ({ url: url2, expires }) => {
        if (!active) return;
        setState({ request, url: url2 });
        signAfter((expires - Date.now()) * 0.75);
      },
      (error2) => {
        if (!active) return;
        const keep = isOutage(error2);
        setState((old) => ({
          request,
          error: error2,
          url: keep && old.request === request ? old.url : void 0
        }));
        if (keep) signAfter(signRetryDelay);
      }
    );
    sign();
    const { failoverListeners } = source.query.app.session.transport;
    failoverListeners.add(sign);
    return () => {
      failoverListeners.delete(sign);
      active = false;
      clearTimeout(timer);
    };
  }, [request]);
  const { url, error } = state.request === request ? state : {};
  return { url, error, loading: !!version && !url && !error };
}
var clock = 0;
var deliveryDelay = 1e3;
var queues = /* @__PURE__ */ new Map();
function useOptimistic(source, results, paging) {
  const [writes, setWrites] = useState([]);
  const { requestedAt, refresh } = paging ?? {};
  const pending = useMemo(() => {
    const unconfirmed = /* @__PURE__ */ new Set();
    return writes.filter(({ source: origin, kind, uuid, saved }) => {
      if (origin !== source) return false;
      if (requestedAt !== void 0) return !saved || saved.at > requestedAt;
      const entity = results?.find((entity2) => entity2.uuid === uuid);
      if (kind === "create" && !entity) unconfirmed.add(uuid);
      if (kind === "create" && entity) return false;
      if (!saved || unconfirmed.has(uuid)) return true;
      return !!entity && entity.modified < saved.modified + (kind === "remove" ? 1 : 0);
    });
  }, [writes, source, results, requestedAt]);
  useEffect(() => {
    const finished = writes.filter((write) => !pending.includes(write));
    if (finished.length) setWrites((list) => list.filter((write) => !finished.includes(write)));
  }, [pending]);
  const awaited = pending.filter(({ kind, saved }) => kind === "create" && saved && !refresh);
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    for (const write of awaited) {
      const check = async () => {
        if (signal.aborted) return;
        const matches = await source.query.includes(write.uuid, signal).catch(isOutage);
        if (matches) setTimeout(check, 5 * deliveryDelay);
        else if (!signal.aborted) setWrites((list) => list.filter((other) => other !== write));
      };
      setTimeout(check, deliveryDelay);
    }
    return () => controller.abort();
  }, [awaited.map(({ uuid }) => uuid).join()]);
  const project = useMemo(() => source?.query.projection?.(), [source]);
  const data = useMemo(() => {
    if (!results || !source || !project) return results;
    const { query } = source;
    return project(
      pending.length ? query.arrange(query.app.applyWrites(results, pending)) : results
    );
  }, [results, pending]);
  const mutations = useMemo(() => {
    async function start(kind, target, input, preview) {
      const { uuid } = target;
      if (!source || source.query.path.lastIndexOf("/") > 0)
        throw new TypeError(`${kind} requires a query of a collection`);
      const { app, path } = source.query;
      const collection = app.collection(decodeURIComponent(path.slice(1)));
      const properties = collection.encode(input, target);
      if (app.queue) {
        const query = source.query;
        if (kind === "create") return app.queue.create(query, properties, { preview });
        if (kind === "remove") return app.queue.delete(query, uuid);
        await app.queue.update(query, target, properties);
        return app.applyWrites([target], [{ kind, uuid, properties }])[0];
      }
      const write = { source, kind, uuid, properties, preview };
      const replace = (...next) => setWrites((list) => list.flatMap((old) => old.properties === properties ? next : old));
      const send = () => kind === "remove" ? collection.remove(uuid) : collection[kind === "create" ? "upsert" : "update"](uuid, properties);
      const sent = queues.get(uuid)?.then(send, send) ?? send();
      queues.set(uuid, sent);
      setWrites((list) => [...list, write]);
      try {
        const entity = await sent;
        replace({ ...write, saved: { at: ++clock, modified: entity?.modified ?? 0 } });
        return kind === "remove" ? void 0 : entity;
      } catch (error) {
        replace();
        throw error;
      } finally {
        if (queues.get(uuid) === sent) queues.delete(uuid);
        refresh?.();
      }
    }
    return {
      create: async (properties, options) => start("create", { uuid: source?.query.app.newUuid() ?? "" }, properties, options?.preview),
      update: async (entity, changes) => start("update", entity, changes),
      remove: async (entity) => start("remove", entity, {})
    };
  }, [source, refresh]);
  return { data, mutations };
}
export {
  useConnection,
  useFileUrl,
  useLiveFunction,
  useLiveQuery,
  usePagedQuery,
  usePendingWrites,
  useUser
};
//# sourceMappingURL=react.js.map

// The collection designer: creates, edits and drops a collection.

import {
  managementPath,
  currentSession,
  isBuiltIn,
  parse,
  request,
  segment,
  serverURL,
  stringify,
  watch,
} from './api.js'
import {
  html,
  count,
  useAction,
  useEffect,
  useRequest,
  useState,
  useWrites,
  Button,
  Card,
  Dialog,
  Empty,
  ErrorMessage,
  Field,
  Form,
  Icon,
  PageHeader,
  Snippet,
  Tabs,
} from './ui.js'
import { CodeEditor } from './editor.js'
import { DeploymentStatus, isBuilding, useDeployment } from './deployments.js'
import { Tiles } from './designfields.js'
import { BuildStatus, Indexes, SchemaViolations, Thumbnails, useBuild } from './designindexes.js'
import {
  checkShape,
  equal,
  locateProblem,
  presets,
  propertyNames,
  supportsModel,
  supportsRules,
  systemProperties,
} from './designmodel.js'
import { Properties } from './designproperties.js'
import { OwnerModeNotice, Rules } from './designrules.js'
import {
  Review,
  cancelDryRun,
  createCollection,
  designOf,
  loadSnapshot,
  planSave,
  revokeGuestRead,
} from './designsave.js'
/** @import { Design, Plan, Snapshot } from './designsave.js' */
/** @import { State } from './ui.js' */

/** The designer of the collection rest[0], or the form for a new collection. */
export function Design({ rest: [collection], ...props }) {
  return html`<div class="design">
    <${collection ? ExistingCollection : NewCollection} ...${props} collection=${collection} />
  </div>`
}

function NewCollection({ path, query }) {
  const [preset, setPreset] = useState('owner')
  const access = useRequest(managementPath(path) + '/access', undefined, { quiet: true })
  useWrites(access.reload)
  const blocked = preset === 'team' && access.data?.data.access === 'open'
  const create = async ({ name }) => {
    if (blocked) throw new SyntaxError('restrict access first, or choose another preset.')
    const created = await createCollection(path, name, presets[preset])
    location.hash = `#${path}/design/${segment(created)}`
  }
  return html`<${PageHeader} title="New collection"
      description="A collection stores entities of one kind. You add its properties in the next step." />
    <${Card}><${Form} action=${create} button="Create collection">
      <${Field} label="Name" name="name" required autocapitalize="off" defaultValue=${query.name}
        pattern=${'\\p{L}[\\p{L}\\d_\\-]*'}
        hint="A plural noun, such as issues, of letters, digits, - and _. Users and teams are built in." />
      <div class="field"><span>Who can access it?</span><small>You can refine the rules later.</small></div>
      <${Tiles} label="Who can access it?" options=${presets} value=${preset} change=${setPreset} />
      ${blocked && html`<${OwnerModeNotice} path=${path} switched=${access.reload} />`}
    <//><//>`
}

function ExistingCollection(props) {
  const { path, collection } = props
  /** @type {State<Snapshot>} */
  const [snapshot, setSnapshot] = useState()
  const reload = async () => setSnapshot(await loadSnapshot(path))
  const [load, , error] = useAction(reload)
  useEffect(() => void load(), [])
  if (snapshot && designOf(snapshot, collection).settings)
    return html`<${Designer} ...${props} snapshot=${snapshot} reload=${reload} />`
  return html`<${PageHeader} title=${collection} />
    <${ErrorMessage} error=${error} retry=${load} />
    ${!snapshot && !error && html`<p class="quiet">Loading …</p>`}
    ${
      snapshot &&
      html`<${Empty} title="This collection does not exist">
      <a href="#${path}/design?name=${segment(collection)}">Create ${collection}</a><//>`
    }`
}

/** @typedef {{text: string, error?: Error}} EditedJSON */

// Unsaved drafts by collection URL. They survive navigation within the portal, so that the user can
// create the target of a reference and then continue.
/** @type {Map<string, {base: Design, design: Design, json?: EditedJSON}>} */
const drafts = new Map()
addEventListener('beforeunload', (e) => {
  if (drafts.size) e.preventDefault()
})
watch('session', () => currentSession() || drafts.clear())

/**
 * Returns a collection's draft and the functions that change it. base is the design from which the
 * edits started. json is the state of the JSON editor, {text, error}, if it made the last edit.
 */
function useDraft(url, stored) {
  const [, rerender] = useState()
  /** @type {State<EditedJSON>} */
  const [cleanJSON, setCleanJSON] = useState()
  const current = () => drafts.get(url) ?? { base: stored, design: stored, json: cleanJSON }
  const discard = () => {
    drafts.delete(url)
    setCleanJSON()
    rerender({})
  }
  const edit = (changes, json) => {
    const { base, design: previous } = current()
    const design = { ...previous, ...changes }
    discard()
    if (equal(base, design) && !json?.error) setCleanJSON(json)
    else drafts.set(url, { base, design, json })
  }
  return { ...current(), dirty: drafts.has(url), edit, discard }
}

/** Returns a value for up to 30 properties of the newest entities, keyed by property name. */
function useSample(url) {
  const { data } = useRequest(url, { limit: 10 }, { quiet: true })
  const isCustom = (name) => !systemProperties.includes(name) && name !== 'file-metadata'
  const merged = Object.assign({}, ...(data?.entities ?? []))
  return Object.fromEntries(
    Object.entries(merged)
      .filter(([name]) => isCustom(name))
      .slice(0, 30),
  )
}

const tabsOf = (collection) => ({
  ...(supportsModel(collection) && {
    properties: 'Properties',
  }),
  ...(supportsRules(collection) && { rules: 'Rules' }),
  indexes: 'Keys and indexes',
  files: 'Files',
  json: 'JSON',
})
const panels = {
  properties: Properties,
  rules: Rules,
  indexes: Indexes,
  files: Thumbnails,
  json: RawSettings,
}

function Designer({ path, org, app, query, collection, snapshot, reload }) {
  const url = `${path}/${segment(collection)}`
  const dataLink = `#${path}/data/${segment(collection)}`
  const stored = designOf(snapshot, collection)
  const draft = useDraft(url, stored)
  const build = useBuild(path, collection)
  const sample = useSample(url)
  const [saveCount, setSaveCount] = useState(0)
  const tabs = tabsOf(collection)
  // Stay in the JSON editor while its text is invalid, because the forms would overwrite it.
  const tab = draft.json?.error
    ? 'json'
    : Object.hasOwn(tabs, query.tab)
      ? query.tab
      : Object.keys(tabs)[0]
  const select = (key) => location.replace(`#${path}/design/${segment(collection)}?tab=${key}`)
  const { settings } = draft.design
  const names = [...new Set([...propertyNames(settings), ...Object.keys(sample), 'name'])]
  /** @type {State<{tab: string, at: string, message: string, design: Design}>} */
  const [rejected, setRejected] = useState()
  const problem = rejected?.design === draft.design && rejected.tab === tab ? rejected : undefined
  // Returns the plan for saving the draft, or undefined after displaying an error at its field.
  const validate = async () => {
    setRejected()
    try {
      for (const [name, rule] of Object.entries(settings.rules ?? {}))
        if (!rule.trim()) throw new SyntaxError(`the ${name} rule must not be empty.`)
      return await planSave(path, collection, draft.base, draft.design)
    } catch (error) {
      const located = locateProblem(error, collection, settings)
      if (tab === 'json' || !tabs[located?.tab]) throw error
      setRejected({ ...located, design: draft.design })
      select(located.tab)
    }
  }
  const validateWithoutBuild = async () => {
    const plan = await validate()
    cancelDryRun(path, plan)
    return plan
  }
  // pending is the {id, design} that this page has submitted. The draft is kept until that
  // deployment is active, so that a failed build loses no edits.
  /** @type {State<{id: number, design: Design}>} */
  const [pending, setPending] = useState()
  const { deployment, reload: reloadDeployment } = useDeployment(
    path,
    pending?.id ?? build.status?.deployment,
  )
  const saved = async (design) => {
    await reload()
    if (equal(design, drafts.get(url)?.design)) draft.discard()
    setSaveCount(saveCount + 1)
  }
  const submitted = async (result) => {
    if (isBuilding(result)) setPending({ id: result.id, design: draft.design })
    else await saved(draft.design)
    build.reload()
    // The result and the progress are displayed at the top of the page.
    scrollTo(0, 0)
  }
  const [finishBuild, , finishError] = useAction(async () => {
    if (deployment.state === 'active') await saved(pending.design)
    await build.reload()
    setPending()
  })
  const hasEnded = Boolean(pending && deployment) && !isBuilding(deployment)
  useEffect(() => void (hasEnded && finishBuild()), [hasEnded])
  return html`<${PageHeader} title=${collection} description="Design the collection’s properties, rules and indexes.">
      <span class="good" role="status">${saveCount > 0 && !draft.dirty && 'Saved.'}</span>
      <a class="button" href=${dataLink}><${Icon} name="table-2" />Browse data</a>
      ${!isBuiltIn(collection) && html`<${Drop} path=${path} collection=${collection} total=${build.total} dropped=${draft.discard} />`}
    <//>
    <${DeploymentStatus} path=${path} deployment=${deployment} reload=${reloadDeployment} />
    <${ErrorMessage} error=${finishError} retry=${finishBuild} />
    <${BuildStatus} build=${build} dataLink=${dataLink} />
    ${
      saveCount > 0 &&
      stored.settings.schema &&
      html`<${SchemaViolations} key=${stringify(stored.settings.schema)} url=${url} dataLink=${dataLink} />`
    }
    <${Tabs} label="Design" tabs=${tabs} selected=${tab} select=${select} />
    <${panels[tab]} ...${draft} ...${{ path, org, app, collection, settings, names, sample, build, reload, problem }}
      validate=${validateWithoutBuild} config=${snapshot.config} stored=${stored.settings} change=${(settings) => draft.edit({ settings })} />
    ${draft.dirty && !pending && html`<${SaveBar} ...${{ collection, draft, validate, submitted, reload }} />`}`
}

function SaveBar({ collection, draft, validate, submitted, reload }) {
  /** @type {State<Plan>} */
  const [plan, setPlan] = useState()
  const replan = async () => setPlan(await validate())
  return html`<div class="design-bar actions">
      <b>Unsaved changes</b>
      <${Button} confirm="Discard your unsaved changes?" action=${() => reload().finally(draft.discard)}>Discard<//>
      ${
        draft.json?.error
          ? html`<p class="problem" role="status">Correct the JSON to continue: ${draft.json.error.message}</p>`
          : html`<${Button} key=${stringify(draft.design)} class="primary" action=${replan}>Review and save<//>`
      }
    </div>
    ${plan && html`<${Review} name=${collection} plan=${plan} replan=${replan} submitted=${submitted} close=${() => setPlan()} />`}`
}

/** Edits all settings of the collection as JSON. */
function RawSettings({ org, app, settings, json, edit }) {
  const onChange = (text) => {
    try {
      const settings = parse(text)
      checkShape(settings)
      edit({ settings }, { text })
    } catch (error) {
      edit({}, { text, error })
    }
  }
  return html`<${Card} title="Settings as JSON" description="The same settings as in the other tabs, including the complete JSON Schema.">
      <${CodeEditor} language="json" label="Settings" value=${json?.text ?? stringify(settings, 2)} onChange=${onChange} />
    <//>
    <${Card} title="Keep it in version control" description="This command writes the saved configuration of the application to a file.">
      <${Snippet} code=${`trellis pull --url ${serverURL} --org ${org} --app ${app} > trellis.yaml`} />
    <//>`
}

/** A button that drops the collection after the user has typed its name. */
function Drop({ path, collection, total, dropped }) {
  const [open, setOpen] = useState(false)
  const drop = async ({ name }) => {
    if (name !== collection) throw new SyntaxError(`the name must be “${collection}”.`)
    await request('DELETE', `${managementPath(path)}/collections/${segment(collection)}`, {
      query: { confirm: name },
    })
    dropped()
    await revokeGuestRead(path, collection)
    location.hash = '#' + path
  }
  return html`<button class="danger" onClick=${() => setOpen(true)}><${Icon} name="trash-2" />Drop …</button>
    ${
      open &&
      html`<${Dialog} title="Drop ${collection}" close=${() => setOpen(false)}>
      <${Form} danger action=${drop} button="Drop collection">
        <p>This permanently deletes the collection’s settings, files and entities${total > 0 && ` (${count(total)})`}.</p>
        <${Field} label="Type the collection name to confirm" name="name" required autofocus />
      <//>
    <//>`
    }`
}

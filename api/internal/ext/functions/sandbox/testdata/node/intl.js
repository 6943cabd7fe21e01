async function main({ check, cases }) {
  let seed = 1
  const random = (n) => (seed = (seed * 48271) % 2147483647) % n
  const pick = (list) => (list.split ? pick(list.split(/\s+/)) : list[random(list.length)])
  const maybe = (list, odds = 2) => (random(odds) ? undefined : pick(list))
  // Node.js 20 has a narrow space in the parts of a date, where browsers have a normal one.
  const plain = (text) => text.replaceAll('\u202f', ' ')
  const show = (parts) => parts.map(({ type, value }) => `${type.slice(0, 2)}<${value}>`).join('')
  const locales = `en-US en-GB en-CA en-AU en-IN de-DE de-CH de-AT sv-SE fr-FR fr-CA es-ES es-MX it pt-BR
    pt-PT nl pl ru uk cs fi da nb tr el he hi ar-EG ja-JP ko-KR zh-CN zh-TW id vi hu ro lt bg bn`
  const zones = `UTC America/New_York America/Los_Angeles America/Sao_Paulo America/St_Johns
    Europe/London Europe/Berlin Europe/Dublin europe/kyiv Europe/Istanbul Asia/Kolkata Asia/Tokyo
    Asia/Kathmandu Australia/Lord_Howe Australia/Sydney Africa/Cairo US/Central Etc/GMT+5`
  const [numeric, textual, styles] = [
    'numeric 2-digit',
    'long short narrow',
    'full long medium short',
  ]
  const numbers = [
    0, -0, 1, -1, 2, 5, 21, 0.5, 1.005, 2.5, -0.0004, 999.9996, 1000, 1234.5, -98765.4321, 999999,
    1e6, 2345678, 1.5e9,
  ]
  const words = `a A ä Ä b z Z å ö o é e E ñ n ch h ß ss I ı i 10 9 a2 a10 a02 a0 a-b ab _a`
  for (let i = 0; i < cases; i++) {
    const locale = pick(locales)
    const run = (options, value, f) =>
      check(JSON.stringify([locale, options, value]), () => f(options, value))
    const hour = maybe(numeric)
    const minute = hour && pick([undefined, 'numeric', '2-digit', '2-digit'])
    const second = minute && maybe(numeric)
    const year = maybe(numeric)
    const fields = random(4)
      ? {
          weekday: maybe(textual, 3),
          era: year && maybe(textual, 8),
          year,
          month: maybe(`${numeric} ${textual}`),
          day: maybe(numeric),
          hour,
          minute,
          second,
          fractionalSecondDigits: second && maybe([1, 3], 4),
          timeZoneName: maybe('short long shortOffset longOffset', 3),
        }
      : { dateStyle: maybe(styles), timeStyle: maybe(styles) }
    const method = pick('toLocaleString toLocaleDateString toLocaleTimeString')
    const date = new Date(1.5e12 + random(1e9) * 997)
    await run(
      { ...fields, timeZone: pick(zones), hourCycle: maybe('h12 h23', 3) },
      date,
      (options) => [
        plain(show(new Intl.DateTimeFormat(locale, options).formatToParts(date))),
        plain(date[method](locale, options)),
      ],
    )
    const currency = {
      style: 'currency',
      currency: pick('USD eur JPY GBP CHF KWD INR BRL SEK BTC'),
    }
    const style = pick([
      {},
      { style: 'percent' },
      currency,
      {
        ...currency,
        currencyDisplay: pick('narrowSymbol code name'),
        currencySign: maybe('accounting'),
      },
      { ...currency, notation: 'compact' },
      { notation: 'compact', compactDisplay: maybe('long') },
      {
        style: 'unit',
        unit: pick('day megabyte celsius kilometer-per-hour'),
        unitDisplay: pick(textual),
      },
    ])
    const digits = {
      minimumFractionDigits: maybe([0, 1], 4),
      maximumFractionDigits: maybe([1, 2, 4], 4),
      maximumSignificantDigits: maybe([1, 3], 8),
      minimumIntegerDigits: maybe([2], 8),
      roundingMode: maybe('ceil floor trunc halfEven', 6),
      useGrouping: maybe([false, true], 6),
      signDisplay: maybe('always never exceptZero negative', 6),
    }
    await run({ ...style, ...digits }, pick(numbers), (options, n) =>
      show(new Intl.NumberFormat(locale, options).formatToParts(n)),
    )
    await run({ type: maybe('ordinal') }, random(1300), (options, n) =>
      new Intl.PluralRules(locale, options).select(n),
    )
    await run({}, random(1300) / 100, (_, n) => new Intl.PluralRules(locale).select(n))
    await run(
      { style: pick(textual), numeric: maybe('auto') },
      [pick([-2, -1, 0, 1, 1.5, 5, 22, -12345]), pick('days hour year')],
      (options, args) => new Intl.RelativeTimeFormat(locale, options).format(...args),
    )
    await run(
      { style: pick(textual), type: maybe('disjunction unit') },
      [...'aioxy'].slice(0, random(6)),
      (options, list) => new Intl.ListFormat(locale, options).format(list),
    )
    await run(
      { sensitivity: maybe('base accent'), numeric: maybe([true]) },
      [pick(words), pick(words)],
      (options, [a, b]) => a.localeCompare(b, locale, options),
    )
  }

  const date = new Date('2024-03-10T05:00:00Z')
  const timeZone = 'America/New_York'
  for (const f of [
    () =>
      new Intl.DateTimeFormat('en-GB', {
        timeZone,
        hour: 'numeric',
        month: 'long',
      }).resolvedOptions(),
    () => Intl.DateTimeFormat().resolvedOptions(),
    () =>
      [0, 12, 13].map(
        (h) => +new Date(new Date(+date + h * 36e5 - 864e5).toLocaleString('en-US', { timeZone })),
      ),
    () =>
      [-1, 0].map((ms) =>
        new Date(+date + 72e5 + ms).toLocaleTimeString('en-u-hc-h23', { timeZone }),
      ),
    () =>
      [-8.64e15, -4e12, 8.64e15].map((t) =>
        new Date(t).toLocaleString('en', { timeZone, era: 'short', timeZoneName: 'longOffset' }),
      ),
    () => date.toLocaleString('default', { month: 'long' }),
    () => date.toLocaleString('en', { timeZone: 'Mars/Olympus' }),
    () => date.toLocaleString('en_US'),
    () => [(4).toLocaleString('fil'), (0).toLocaleString('lt', { notation: 'compact' })],
    () => date.toLocaleDateString(['xx', 'de']),
    () => new Date(NaN).toLocaleString(),
    () => new Intl.DateTimeFormat().format(NaN),
    () => [1234.5, 10n ** 25n, null, date, Float64Array.of(0.5)].toLocaleString('de'),
    () =>
      [NaN, -Infinity, 1e21, 5e-324, '12345678901234567890.125', '0x10', null].map(
        Intl.NumberFormat().format,
      ),
    () => Intl.NumberFormat('de', { style: 'currency', currency: 'JPY' }).resolvedOptions(),
    () =>
      (1.234).toLocaleString('en', {
        minimumFractionDigits: 2,
        maximumFractionDigits: 2,
        roundingIncrement: 5,
      }),
    () => (1).toLocaleString('en', { style: 'currency' }),
    () =>
      ['tr', 'el', 'lt', 'en'].map((l) => 'iIİά'.toLocaleUpperCase(l) + 'iIÌ'.toLocaleLowerCase(l)),
    () =>
      ['en', 'sv', 'de-u-co-phonebk', 'es', 'cs', 'tr', 'nb', 'no'].map(
        (l) => `${words.split(' ').sort(Intl.Collator(l).compare)}`,
      ),
    () =>
      ['zh', 'zh-CN', 'zh-TW', 'ja', 'ko'].map(
        (l) => `${[...'王李中安'].sort(Intl.Collator(l).compare)}`,
      ),
    () => [
      'e\u0301'.localeCompare('é'),
      '😀'.localeCompare('😁'),
      '🥰'.localeCompare('🥳'),
      ''.localeCompare('a'),
    ],
    () => [...new Intl.Segmenter().segment('a🇩🇪e\u0301')],
    () => [Intl.getCanonicalLocales(['EN-us', 'iw']), `${new Intl.Locale('zh-TW').maximize()}`],
  ])
    await check(`${f}`, f)
}

package fairshare

// usage records how much of a resource each client and each group of clients holds.
type usage struct {
	total    int64
	byClient map[Client]int64
	byOrigin map[Client]int64 // by site and tenant, summed over all accounts and applications
	bySite   map[Client]int64
	byTenant map[tenant]int64

	longRunning map[tenant]int64 // part of byTenant; see Client.LongRunning
}

func newUsage() usage {
	return usage{
		byClient: map[Client]int64{}, byOrigin: map[Client]int64{}, bySite: map[Client]int64{}, byTenant: map[tenant]int64{},
		longRunning: map[tenant]int64{},
	}
}

// add adds n units, which may be negative, to all totals that include h.
func (u *usage) add(h Client, n int64) {
	u.total += n
	addTo(u.byClient, h, n)
	addTo(u.byOrigin, h.origin(), n)
	addTo(u.byTenant, h.tenant(), n)
	if h.kind != 0 {
		addTo(u.bySite, h.address().site(), n)
	}
	if h.long {
		addTo(u.longRunning, h.tenant(), n)
	}
}

// weights determines a client's load. Each field is the weight, in eighths, of the units that the
// client, its origin or its group holds. The group is the client's tenant or its site, whichever
// holds more.
type weights struct{ client, origin, group int64 }

// load returns eight times the weighted usage of h after it has taken n more units.
func (u *usage) load(h Client, n int64, w weights) int64 {
	return w.client*(u.byClient[h]+n) + w.origin*(u.byOrigin[h.origin()]+n) + w.group*(u.group(h)+n)
}

// longRunningLoad is like [usage.load], but takes the units of the group, which has twice the
// weight.
func (u *usage) longRunningLoad(h Client, n, group int64, w weights) int64 {
	return w.client*(u.byClient[h]+n) + w.origin*(u.byOrigin[h.origin()]+n) + 2*w.group*(group+n)
}

// heldBy returns the units that decide whether h may exceed its share. A long-running caller counts
// with all long-running work of its tenant, because each new account would otherwise exceed it too.
func (u *usage) heldBy(h Client) int64 {
	if h.isLongRunningCaller() {
		return u.longRunning[h.tenant()]
	}
	return u.byClient[h]
}

func (u *usage) group(h Client) int64 {
	return max(u.byTenant[h.tenant()], u.bySite[h.address().site()])
}

// addTo adds n to totals[key] and returns the result. It deletes the entry if the result is zero.
func addTo[K comparable](totals map[K]int64, key K, n int64) int64 {
	total := totals[key] + n
	if total == 0 {
		delete(totals, key)
	} else {
		totals[key] = total
	}
	return total
}

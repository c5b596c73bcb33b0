package ledger

import "testing"

func TestSelectionLacksAVersionThatGetsTheIDOfAnEvictedOne(t *testing.T) {
	rows := newTable(Fetched, DefaultSize)
	add := func(i int) {
		rows.add(entry{client: "ci", subject: subject{mod: version(i)}, usage: usage{first: 1, last: 1, count: 1}})
	}
	add(0)
	filter := rowFilter{subjects: selectValues(rows, &rows.subjects, func(s subject) bool { return s.mod == version(0) })}

	rows.evict(rows.slot(0))
	add(1)
	for e := range rows.scan(filter.has) {
		t.Errorf("got a row of %v, want none", e.mod)
	}
	for sum := range rows.totals(filter) {
		t.Errorf("got a total of %v, want none", sum.mod)
	}
}

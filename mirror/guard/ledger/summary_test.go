package ledger

import "testing"

func TestCombineCountsAnEdgeOnce(t *testing.T) {
	rows := Combine([]Row{
		{Module: "a", Count: 1}, {Module: "a", Count: 2},
		{Module: "a", Edge: "paris", Count: 10}, {Module: "a", Edge: "paris", Count: 20},
		{Module: "b", Count: 30},
	}, MostUsed)

	if len(rows) != 2 || rows[0].Count != 30 || rows[1].Count != 23 {
		t.Errorf("rows = %+v, want b with 30 and a with 23", rows)
	}
}

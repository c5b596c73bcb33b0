package ledger

import (
	"fmt"
	"net/netip"
	"slices"
)

// maxRowsPerNetwork is the number of rows that the addresses of one network get in a table for people.
const maxRowsPerNetwork = 8

// AddressRow is a row of a table for people. It stands for one address, or for a range of them.
type AddressRow struct {
	Address
	From string // such as "192.0.2.7" or "10.1.0.0/20 (3000 addresses)"

	prefix netip.Prefix
	count  int
}

// AddressRows returns the addresses of a result of [Merge], ordered by their first use. It sums up
// crowded networks in a few ranges, so that a strange address stands out.
func (a Answer) AddressRows() (rows []AddressRow) {
	for rest := a.Addresses; len(rest) > 0; {
		first, network := rest[0], networkOf(rest[0].Address)
		end := slices.IndexFunc(rest, func(a Address) bool {
			return a.Client != first.Client || a.Edge != first.Edge || !network.Contains(a.Address)
		})
		if end < 0 {
			end = len(rest)
		}

		for bits := first.Address.BitLen(); ; bits -= 4 {
			if ranges := rangesOf(rest[:end], bits); len(ranges) <= maxRowsPerNetwork {
				rows = append(rows, ranges...)
				break
			}
		}
		rest = rest[end:]
	}

	for i, row := range rows {
		rows[i].From = row.Address.Address.String()
		if row.count > 1 {
			rows[i].From = fmt.Sprintf("%s (%d addresses)", row.prefix, row.count)
		}
	}
	slices.SortStableFunc(rows, func(a, b AddressRow) int { return a.First.Compare(b.First) })
	return rows
}

// rangesOf joins the sorted addresses that have their first bits in common.
func rangesOf(sorted []Address, bits int) (rows []AddressRow) {
	for _, a := range sorted {
		if len(rows) == 0 || !rows[len(rows)-1].prefix.Contains(a.Address) {
			rows = append(rows, AddressRow{Address: a, prefix: netip.PrefixFrom(a.Address, bits).Masked()})
		}

		last := &rows[len(rows)-1]
		last.extend(a)
		last.count++
	}
	return rows
}

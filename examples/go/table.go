package main

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "example.com/watchlist/tickwire/v1"
)

const maxLag = 5 * time.Second

// Table holds the rows of a watchlist. It is safe for concurrent use.
type Table struct {
	mu      sync.Mutex
	rows    map[uint32]*pb.WatchRow
	current time.Time // The time up to which the rows are complete. It is zero between calls.
}

// Row is a copy of a row. Show its prices as current only if it is live.
type Row struct {
	Live   bool
	Values *pb.WatchRow
}

// Apply updates the table with a response.
func (t *Table) Apply(response *pb.WatchResponse) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := time.Now()
	if t.current.IsZero() {
		t.rows = map[uint32]*pb.WatchRow{}
		t.current = now
	}

	for _, number := range response.Removed {
		delete(t.rows, number)
	}
	for _, row := range response.Rows {
		if row.Symbol != nil {
			t.rows[row.Number] = row
		} else {
			proto.Merge(t.rows[row.Number], row)
		}
	}

	t.current = t.current.Add(min(now.Sub(t.current), time.Duration(response.GetClockMs())*time.Millisecond))
}

// EndCall keeps the rows, but none is live until the next call. It reports whether the call had a response.
func (t *Table) EndCall() bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	hadResponse := !t.current.IsZero()
	t.current = time.Time{}
	return hadResponse
}

// Rows returns the rows in no particular order.
func (t *Table) Rows() []Row {
	t.mu.Lock()
	defer t.mu.Unlock()

	isCurrent := time.Since(t.current) <= maxLag
	rows := make([]Row, 0, len(t.rows))
	for _, row := range t.rows {
		rows = append(rows, Row{Live: isCurrent && row.GetStatus() == "ok", Values: proto.CloneOf(row)})
	}
	return rows
}

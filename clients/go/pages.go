package meshstore

import (
	"errors"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "meshstore/meshstorev1"
)

const (
	pageLimit = 1000
	// listAttempts limits how often a list starts again because its revision is gone.
	listAttempts = 3
	// rememberedCursors is the minimum number of recent cursors that are tracked.
	rememberedCursors = 512
)

// cursorOwners remembers which node issued a page cursor. Only that node is guaranteed to retain the cursor's revision.
type cursorOwners struct {
	mu           sync.Mutex
	newer, older map[string]*endpoint
}

func (o *cursorOwners) remember(cursor string, owner *endpoint) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.newer == nil || len(o.newer) >= rememberedCursors {
		o.newer, o.older = map[string]*endpoint{}, o.newer
	}
	o.newer[cursor] = owner
}

func (o *cursorOwners) owner(cursor string) *endpoint {
	o.mu.Lock()
	defer o.mu.Unlock()
	if owner := o.newer[cursor]; owner != nil {
		return owner
	}
	return o.older[cursor]
}

// cursorOf returns the page cursor of a request, or "".
func cursorOf(request protoreflect.Message) string {
	if page, ok := field(request, "page", protoreflect.MessageKind); ok {
		request = page.Message()
	}
	if cursor, ok := field(request, "cursor", protoreflect.StringKind); ok {
		return cursor.String()
	}
	return ""
}

// collect reads a list at one revision, up to limit items, or all of them if it is 0. If the node that keeps the revision is
// lost, the list starts again.
func collect[T any](limit int, fetch func(*pb.PageRequest) (items []T, nextCursor string, err error)) ([]T, error) {
	if limit < 0 {
		return nil, invalid("limit", "must not be negative, is %d", limit)
	}
	var pages [][]T
	count := 0
	cursor := ""
	for attempt := 1; ; {
		page := &pb.PageRequest{Limit: pageLimit, Cursor: cursor}
		if missing := limit - count; limit > 0 && missing < pageLimit {
			page.Limit = uint32(missing)
		}
		items, next, err := fetch(page)
		if errors.Is(err, ErrViewTooOld) && attempt < listAttempts {
			pages, count, cursor = nil, 0, ""
			attempt++
			continue
		}
		if err != nil {
			return nil, err
		}
		pages, count, cursor = append(pages, items), count+len(items), next
		if cursor == "" || limit > 0 && count >= limit {
			return concat(pages, count), nil
		}
	}
}

// concat joins pages with count items in all. It allocates once, and returns nil if there are none.
func concat[T any](pages [][]T, count int) []T {
	if count == 0 {
		return nil
	}
	all := make([]T, 0, count)
	for _, page := range pages {
		all = append(all, page...)
	}
	return all
}

func convertAll[From, To any](items []From, convert func(From) To) []To {
	converted := make([]To, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}
	return converted
}

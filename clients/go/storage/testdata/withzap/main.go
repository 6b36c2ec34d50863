// This program passes zap loggers to the storage. It is in testdata so that the module does not depend on zap.
package main

import (
	"context"

	"go.uber.org/zap"

	"meshstore/storage"
)

func main() {
	ctx, logger := context.Background(), zap.NewExample()
	for _, given := range []storage.Logger{logger, logger.Sugar()} {
		store, err := storage.NewStorage(ctx, storage.ConfigFromGlobal(nil), given)
		if err != nil {
			logger.Fatal("no storage", zap.Error(err))
		}
		_ = store.SaveRoute(ctx, "100%", make(chan int))
		store.Close()
	}
}

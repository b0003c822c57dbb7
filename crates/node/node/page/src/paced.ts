/** Returns a function that asks for a run of `task`, which returns the pause after it. All calls during a run or its pause share one further run. */
export function paced(task: () => Promise<number>): () => Promise<void> {
  let isWanted = false;
  let isBusy = false;
  return async () => {
    isWanted = true;
    if (isBusy) return;
    isBusy = true;
    while (isWanted) {
      isWanted = false;
      const pauseMs = await task();
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
    isBusy = false;
  };
}

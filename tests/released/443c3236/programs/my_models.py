from splitbrain import Inconsistent, check


class MaxRegister:
    name = "max-register"
    by_key = True  # optional: each key is an independent object
    as_recorded = True  # optional: take the operations as the file has them

    def initial(self):
        return 0

    def step(self, state, operation):
        if operation.f == "write":
            return max(state, operation.argument)
        return state if operation.result == state else Inconsistent(f"the maximum is {state}")


if __name__ == "__main__":
    verdict = check("history.jsonl", MaxRegister())
    print("\n".join(verdict.lines()))

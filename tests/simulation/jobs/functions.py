"""The user's code. It travels with each verified call, but the model of the sandbox never runs it."""


def compute(argument):
    return argument


def compute_on(data, argument):
    return argument

def scaled(number, config):
    return number * config["factor"]

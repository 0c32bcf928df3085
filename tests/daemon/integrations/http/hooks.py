"""Converts whole floats in generated bodies to integers. JSON Schema treats 5.0 as an integer,
but the node deliberately rejects a decimal point, which the schema can state only in prose."""

import schemathesis


def without_points(value):
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, list):
        return [without_points(element) for element in value]
    if isinstance(value, dict):
        return {name: without_points(member) for name, member in value.items()}
    return value


@schemathesis.hook
def map_body(context, body):
    return without_points(body)
